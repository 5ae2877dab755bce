"""The branches of this process, and the messages about them.

Each message may come twice or late. The branch's lock lets one message at a time act, and a repeated one gets the
remembered answer. Only a decision ends a prepared branch: docs/reference/protocol.md has the rules.
"""

import logging
import secrets
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any
from weakref import WeakValueDictionary

import psycopg

from ._backlog import Backlog
from ._channel import PATIENCE_MIN, Target, short
from ._context import Context, active
from ._control import HookError
from ._decisions import Decisions
from ._examine import examine, examine_store
from ._exit import has_request_from_before
from ._failure import Failure, is_conflict
from ._fitness import Fitness
from ._local import LocalWork
from ._log import log
from ._outbox import waiting_messages
from ._pings import PostgresPinger, StorePinger
from ._postgres import Postgres, branch_name, branch_of
from ._process import ensure_real_threads
from ._reports import cannot_take_part, report
from ._spelling import BranchKind, write_reason
from ._stalls import StalledLocks, stalled
from ._store_resource import StoreResource
from ._store_work import StoreWork
from ._stream import ENLIST_WAIT, Stream
from ._threads import Threads, keep_running
from ._work import Work
from .errors import Aborted, PactumError, Refused
from .v1 import participants_pb2 as p
from .v1 import types_pb2 as types
from .v1.admin_pb2 import Waiting
from .v1.transactions_pb2 import Welcome

#: Where this package speaks of a participant's databases, its stores are included.
Resource = Postgres | StoreResource

#: A transaction, the number of a branch, and its database.
Key = tuple[bytes, int, str]

#: How many ended branches are remembered, to answer repeated messages.
REMEMBERED_MAX = 10_000
#: How many coordinators are remembered as missing.
MISSING_MAX = 256
#: How long a branch waits for its decision before it asks, and how often prepared branches are listed.
SCAN_INTERVAL = 5.0
#: The same while one of them waits for its decision.
ASK_INTERVAL = 1.0
#: One of so many times, branches are asked for that an operator must end.
QUARANTINE_TURNS = 3
#: After an attach the coordinator sends most decisions by itself.
TOLD_WITHIN = 0.25
#: How many branches of one database are prepared, or ended, at the same time.
HOOKS_MAX = 16
#: How long the end of the process waits for open work, and how often it looks.
OPEN_WAIT, LOOK_AGAIN = 10.0, 0.02
#: How long it then waits for prepared branches.
FINISH_WAIT = 5.0
#: How long gRPC gets to send the last acknowledgement, if the process exits with its streams open.
LAST_ANSWERS = 0.2
#: How long a stop waits until the coordinators have been told of it.
TELL_WAIT = 1.0
#: How long to wait for a coordinator to end its side of a stream.
STREAM_END_WAIT = 2.0


@dataclass
class Branch:
    """What this process knows of a branch."""

    id: types.TransactionId
    database: Resource
    lock: threading.Lock = field(default_factory=threading.Lock)
    work: Work[Any] | None = None
    #: Whether it stands for a request that continued the work of another branch. That one prepares the work. This one
    #: makes the transaction abort if the request's response is lost, since the application then does not name it.
    continues: bool = False
    #: The answer to Prepare.
    vote: p.Vote | None = None
    #: The answer to Prepare in one phase and to Settle, once the marker has given it for certain.
    register: p.RegisterAnswer | None = None
    #: Whether its work was taken for a commit in one phase. Only the marker can then say that it has aborted.
    may_have_committed: bool = False
    #: The execution that is, or was, prepared.
    evidence: types.Evidence | None = None
    outcome: types.BranchOutcome | None = None
    #: When it voted or ended.
    changed: float = 0.0
    #: Whether it was reported that it could not be ended.
    failed: bool = False


class Participant:
    """The participant of this process."""

    def __init__(self, targets: Sequence[Target], databases: Sequence[Resource]) -> None:
        self.databases = {database.name: database for database in databases}
        if len(self.databases) < len(databases):
            raise Refused("two databases have the same name")
        ensure_real_threads()
        self.stores = [store for store in databases if isinstance(store, StoreResource)]
        #: The stores that `connect` could not check, because it has blocked their event loop.
        self._unchecked = [store for store in self.stores if store.hooks.needs_this_thread()]
        #: The branches that were prepared before this process started, as long as they can be expected to end.
        self._inherited: dict[str, set[str]] = {}
        #: The databases that have not answered since the start, so that their inherited branches are not known.
        self._unlisted = {store.name for store in self._unchecked}
        self._down_at_start: set[str] = set()
        try:
            for database in databases:
                self._inherited[database.name] = set() if database in self._unchecked else self._first_look(database)
        except BaseException:
            for database in databases:
                if database._participant is None:
                    database.close()
            raise
        self.instance = secrets.token_bytes(16)
        self.threads = Threads(64, "pactum-branch")
        # Of their own: a branch may have to end before another can be prepared.
        self._preparing = {name: Threads(HOOKS_MAX, "pactum-prepare") for name in self.databases}
        self._ending = {name: Threads(HOOKS_MAX, "pactum-end") for name in self.databases}
        self.decisions = Decisions(self)
        self.backlogs = {database.name: Backlog(self, database) for database in databases}
        #: These threads ask the coordinators about branches that linger, which can be slow in an outage.
        self.questions = Threads(64, "pactum-catch-up")
        self.fitness = {one.name: Fitness(one, self.threads) for one in databases if isinstance(one, Postgres)}
        for threads in self._all_threads():
            threads.keep_one()
        self.stopping = threading.Event()
        self.cluster = ""
        #: The last transactions that were committed here, as incarnation and gid.
        self.committed: deque[tuple[bytes, bytes]] = deque(maxlen=32)
        self.draining = False
        self.closing = False
        #: Whether a stop has begun. Coordinators then know that this process does not vanish.
        self.is_finishing = False
        #: When each running call of `finish` began.
        self._leaving: list[float] = []
        #: When a branch ended last.
        self._last_end = 0.0
        self._transactions: WeakValueDictionary[bytes, Context] = WeakValueDictionary()
        self._branches: dict[Key, Branch] = {}
        self._ended: deque[Key] = deque()
        #: For each transaction and database.
        self._work: WeakValueDictionary[tuple[bytes, str], LocalWork] = WeakValueDictionary()
        self._changes: WeakValueDictionary[tuple[bytes, str], StoreWork] = WeakValueDictionary()
        #: For each stream and transaction, the messages that are being handled.
        self._handling: dict[tuple[Stream | None, bytes], set[tuple[int, str, str]]] = {}
        #: For each database, the branches that were asked for, and what is prepared.
        self._asked: dict[str, dict[tuple[bytes, int], types.Evidence]] = {name: {} for name in self.databases}
        #: Branches whose decision cannot be known any more.
        self._quarantined: set[tuple[bytes, int]] = set()
        #: The lock of `changed`. It is cheaper to take where nothing waits or is notified.
        self._lock = threading.RLock()
        self.changed = threading.Condition(self._lock)
        self.streams: list[Stream] = []
        #: For each coordinator's run that is not attached, until when enlistments wait for it.
        self._missing: dict[bytes, float] = {}
        self._last_loss = time.monotonic()
        for database in databases:
            database._participant = self
            keep_running("pactum-scan", partial(self._scan, database))
            if isinstance(database, Postgres):
                keep_running("pactum-pings", PostgresPinger(self, database).run)
                keep_running("pactum-stalls", StalledLocks(self, database).run)
            else:
                keep_running("pactum-pings", StorePinger(self, database).run)
        for target in targets:
            self.follow(target, learned=False)

    def _all_threads(self) -> list[Threads]:
        listing = [backlog.thread for backlog in self.backlogs.values()]
        return [*self._preparing.values(), *self._ending.values(), self.threads, self.questions, *listing]

    def _first_look(self, database: Resource) -> set[str]:
        """Checks a database, and lists its branches. One that is down must not keep those of the others prepared."""
        if isinstance(database, Postgres):
            database.own.keeps = True
            database._markers.are_usable = None
            database.own.survey.start()
        try:
            database.check()
            return {one.name for one in database.prepared("pactum:")}
        except (psycopg.OperationalError, HookError) as error:
            self._unlisted.add(database.name)
            self._down_at_start.add(database.name)
            are_all_down = len(self._down_at_start) == len(self.databases)
            if isinstance(database, StoreResource):
                if are_all_down:
                    raise Refused(f"store {database.name} cannot take part: {error}") from error
            elif are_all_down or not (isinstance(error, psycopg.errors.ConnectionTimeout) or database.own.is_down()):
                raise
            log.warning("database %s is down, and takes part once it is back: %s", database.name, error)
            return set()

    def check_async_stores(self) -> None:
        """Makes up for the checks that `connect` had to leave out. The scans find the inherited branches."""
        while self._unchecked:
            self._first_look(self._unchecked.pop())

    def wait_for_prepared(self, seconds: float, *, own: bool) -> bool:
        """Waits for the inherited branches, and for its own if `own`. Returns whether they have ended."""

        def have_ended(databases: Iterable[Resource]) -> bool:
            if self._unlisted and not own:
                return False
            return not any(self._inherited[one.name] or (own and self._undecided(one)) for one in databases)

        every = self.databases.values()
        with self.changed:
            self.changed.wait_for(lambda: self.stopping.is_set() or have_ended(filter(can_work, every)), seconds)
            return have_ended(every)

    def note_transaction(self, context: Context) -> None:
        """This process has begun a transaction. A stop waits for it, although it may have no branch yet."""
        with self._lock:
            self._transactions[context._id.gid] = context

    def forget_transaction(self, context: Context) -> None:
        """A transaction of this process has its outcome."""
        with self._lock:
            self._transactions.pop(context._id.gid, None)

    def finish(self, *, for_good: bool = False) -> None:
        """Refuses new work, and gives the work that has begun some time to end.

        Afterwards new work is taken again, since the program's own last steps may follow, unless this is `for_good`.
        """
        if self.stopping.is_set():
            return
        since, self.is_finishing = time.monotonic(), True
        self._leaving.append(since)
        with self._lock:
            streams = list(self.streams)
        for stream in streams:
            stream.flush()

        while self._has_open_work(since):
            if time.monotonic() > since + OPEN_WAIT:
                log.warning("some work did not end in time: its open branches abort")
                break
            time.sleep(LOOK_AGAIN)
        if for_good:
            self._stop_open_work()

        if not self.wait_for_prepared(FINISH_WAIT, own=True):
            log.warning("prepared branches keep their locks until a process with their database runs")
        for stream in streams:
            stream.may_leave.wait(since + TELL_WAIT - time.monotonic())
        if not for_good:
            time.sleep(max(0, self._last_end + LAST_ANSWERS - time.monotonic()))
        self._leaving.remove(since)

    def _open_work(self) -> list[tuple[bytes, Work[Any]]]:
        """The work that has not voted, each with its gid."""
        with self._lock:
            return [(gid, work) for (gid, _, _), branch in self._branches.items() if (work := branch.work) is not None]

    def _has_open_work(self, since: float) -> bool:
        """Whether work from before this moment is still to vote. That of the caller cannot, while it waits here."""
        own = context._id.gid if (context := active.get()) else None
        if own is None and has_request_from_before(since):
            return True
        with self._lock:
            gids = [gid for gid, context in self._transactions.items() if context._since <= since and context.time_left]
            gids += [gid for gid, work in self._open_work() if work.time_left and can_work(work.database)]
        return any(gid != own for gid in gids)

    def _is_too_late(self, context: Context) -> bool:
        """Whether a stop keeps this transaction or request from adding a branch."""
        is_new = any(since < context._since for since in self._leaving)
        return is_new and all(gid != context._id.gid for gid, _ in self._open_work())

    def _stop_open_work(self) -> None:
        with self._lock:
            self.closing = True
        for _, work in self._open_work():
            work.stop("the service stopped")

    def halt(self) -> None:
        """Wakes the threads that sleep on a timer, so that they end now. It does not wait for them."""
        self.stopping.set()
        with self.changed:
            self.changed.notify_all()
        for database in self.databases.values():
            if isinstance(database, Postgres):
                database.own.survey.stop()

    def close(self, until: float) -> bool:
        """Stops after `finish`, and returns whether all streams have ended."""
        self.stopping.set()
        with self.changed:
            streams = list(self.streams)
            self.changed.notify_all()
        if not all([threads.close(until) for threads in self._all_threads()]):
            log.warning("some work did not end in time; it is looked after at the next start")
        for stream in streams:
            stream.end()
        for database in self.databases.values():
            if database._participant is self:
                database.close()
        with self.changed:
            return self.changed.wait_for(lambda: not self.streams, STREAM_END_WAIT)

    # ---- coordinators --------------------------------------------------------------------------

    def follow(self, target: Target, *, learned: bool) -> None:
        """Attaches to another coordinator."""
        stream = Stream(self, target, learned)
        with self._lock:
            # A stream whose thread could not be started must not count as known.
            keep_running("pactum-stream", stream.run)
            self.streams.append(stream)

    def welcomed(self, stream: Stream, welcome: Welcome) -> None:
        """A coordinator has named itself, and all that share its log."""
        with self.changed:
            if self.cluster and self.cluster != welcome.cluster:
                raise Refused(f"it belongs to cluster {welcome.cluster}, and another coordinator to {self.cluster}")
            self.cluster = welcome.cluster
            stream.incarnation = welcome.incarnation
            known = {stream.incarnation for stream in self.streams}
            self._missing.pop(welcome.incarnation, None)
            if any(other.incarnation not in known for other in welcome.coordinators):
                self._attach_soon()
            known_addresses = {stream.target.host for stream in self.streams}
            self.changed.notify_all()
        if stream.problem:
            log.info("%s: attached to the coordinator again", stream.target.address)
            stream.problem = ""
        if self.draining:
            stream.send(draining=p.Draining(draining=True))
        for other in welcome.coordinators:
            if other.address and other.incarnation not in known and other.address not in known_addresses:
                self.follow(stream.target.sibling(other.address), learned=True)

    def targets(self) -> list[Target]:
        """All coordinators that are known."""
        with self._lock:
            return [stream.target for stream in self.streams]

    def attached_targets(self, first: bytes = b"") -> list[Target]:
        """The coordinators to which a stream is open, beginning with the incarnation `first`."""
        return [stream.target for stream in self._attached(first)]

    def stalled(self, gids: Sequence[bytes]) -> dict[bytes, str] | None:
        """The outage that stalls each of these transactions. Returns `None` if no part is known to be down."""
        if self.is_cut_off():
            return dict.fromkeys(gids, "no coordinator can be reached")
        return stalled(self.attached_targets(), gids)

    def patience(self) -> float:
        """For how many seconds an interruption is bridged."""
        return max([PATIENCE_MIN, *(target.patience for target in self.targets())])

    def is_cut_off(self) -> bool:
        """Whether all coordinators have been away for the patience."""
        return not self._attached(b"") and time.monotonic() - self._last_loss >= self.patience()

    def note_loss(self, incarnation: bytes) -> None:
        """The stream to this coordinator has ended. The caller has the lock."""
        self._last_loss = time.monotonic()
        self._missing.pop(incarnation, None)
        self._awaited_until(incarnation, self.patience())

    def _awaited_until(self, incarnation: bytes, seconds: float) -> float:
        """The time counts from when the coordinator was first missed, and not from each request."""
        if len(self._missing) > MISSING_MAX:
            del self._missing[next(iter(self._missing))]
        return self._missing.setdefault(incarnation, time.monotonic() + seconds)

    def _attach_soon(self) -> None:
        for stream in self.streams:
            if not stream.incarnation:
                stream.wanted.set()

    def _attached(self, incarnation: bytes) -> list[Stream]:
        """The open streams, the one to this coordinator first."""
        with self._lock:
            streams = [stream for stream in self.streams if stream.incarnation]
        return sorted(streams, key=lambda stream: stream.incarnation != incarnation)

    # ---- phase 1 -------------------------------------------------------------------------------

    def work(self, database: Postgres, context: Context) -> LocalWork:
        """The local transaction of this transaction in this database."""
        with self._lock:
            key = (context._id.gid, database.name)
            return self._work.get(key) or self._work.setdefault(key, LocalWork(database, context, self.threads))

    def changes(self, store: StoreResource, context: Context) -> StoreWork:
        """The changes of this transaction for this store."""
        with self._lock:
            key = (context._id.gid, store.name)
            return self._changes.get(key) or self._changes.setdefault(key, StoreWork(store, context, self))

    def enlist(self, work: Work[Any], context: Context, *, may_block: bool) -> bool:
        """Adds a branch to the transaction. The first one gives the work its name. False if it would have to block."""
        id, until = context._id, time.monotonic() + context.time_left
        if not context.time_left:
            raise Aborted("the work cannot join the transaction: its deadline has passed")

        def owner() -> Stream | None:
            return next((stream for stream in self.streams if stream.incarnation == id.incarnation), None)

        with self.changed:
            if not may_block and not (context._is_origin and owner()):
                return False
            while (stream := owner()) is None:
                self._attach_soon()
                until = min(until, self._awaited_until(id.incarnation, ENLIST_WAIT))
                if self.stopping.is_set() or not self.changed.wait(until - time.monotonic()):
                    why = next((f": {stream.problem}" for stream in self.streams if stream.problem), "")
                    raise Aborted(f"the transaction's coordinator is not connected{why}", can_retry=True)
        if self.draining:
            name = work.database.name
            why = f"{name} is drained; `pactum participant resume {name}` ends that"
            work.database._availability.failures.note_refusal(why)
            raise Refused("an operator has told this service to take no new work")
        first_kind = BranchKind.STORE if isinstance(work, StoreWork) else BranchKind.PLAIN
        kind = BranchKind.CALL if work.name else first_kind
        marker = isinstance(work, LocalWork) and bool(work.database._markers.are_usable)
        wire = types.Branch(id=kind.draw(), resource=work.database.name, instance=self.instance, marker=marker)
        key = (id.gid, wire.id, wire.resource)
        # Known before the coordinator hears of it, because Prepare may follow at once.
        with self._lock:
            if self.closing:
                raise Refused("the connection to the coordinators was closed")
            if self._leaving and self._is_too_late(context):
                raise Refused("the service is stopping, and takes no new work")
            if key in self._branches or wire.id in context._branches:
                raise Refused("the transaction already has a branch with this id: the random numbers repeat")
            self._branches[key] = Branch(id, work.database, work=work, continues=bool(work.name))
        work.name = work.name or self._name(id, wire.id)
        try:
            if context._is_origin:
                context._late.append(stream.enlist_later(id, wire, work))
            else:
                stream.enlist(id, wire, context.time_left)
        except BaseException:
            with self._lock:
                self._branches.pop(key, None)
            raise
        finally:
            # If the answer was lost, the coordinator may know the branch.
            context._enlisted(wire)
        work.is_enlisted = True
        context._enlisted_work.add(work)
        return True

    def _prefix(self) -> str:
        return f"pactum:{self.cluster}:"

    def _name(self, id: types.TransactionId, branch: int) -> str:
        return branch_name(self._prefix(), id, branch)

    def _branch(self, id: types.TransactionId, wire: types.Branch) -> Branch:
        """What is known of a branch. One that is not remembered may still be prepared."""
        with self._lock:
            key = (id.gid, wire.id, wire.resource)
            return self._branches.get(key) or self._branches.setdefault(key, Branch(id, self.databases[wire.resource]))

    def _prepare(self, stream: Stream, asked: p.Prepare) -> None:
        branch = self._branch(asked.id, asked.branch)
        with branch.lock:
            if branch.vote is None and branch.outcome is None:
                branch.vote = self._vote(branch, asked)
                branch.changed = time.monotonic()
                if not branch.vote.HasField("commit"):
                    self._has_ended(branch, asked.branch.id, types.BRANCH_OUTCOME_ABORTED)
            vote = branch.vote
            if vote is None or (
                vote.HasField("commit") and branch.outcome not in (None, types.BRANCH_OUTCOME_COMMITTED)
            ):
                vote = no(asked, "the branch was already aborted")
        stream.hold(vote=vote)
        if vote.HasField("abort"):
            stream.flush()
            self._renew_label(branch.database)

    def _renew_label(self, store: Resource) -> None:
        """Coordinators must know a store's new label, or its copies could not end each other's branches."""
        if isinstance(store, StoreResource):
            for stream in self._attached(b""):
                stream.renew(store.name, store.labels)

    def _vote(self, branch: Branch, asked: p.Prepare) -> p.Vote:
        if asked.HasField("operation"):
            return no(asked, "this participant has no operations that run at the vote")
        if branch.work is None:
            return no(asked, "the participant has no open work of this branch")
        if branch.continues:
            # If the work has failed, its first branch votes no.
            return p.Vote(id=asked.id, branch=asked.branch, read_only=True)
        try:
            prepared = branch.work.prepare()
        except (psycopg.Error, HookError, PactumError) as error:
            # If it was prepared nevertheless, the next scan finds it, and the coordinator has it rolled back.
            return p.Vote(id=asked.id, branch=asked.branch, abort=refusal("its work could not be prepared", error))

        if isinstance(prepared, Failure):
            return no(asked, prepared.problem, kind_of(prepared.is_conflict, types.ABORT_KIND_LOCAL_FAILURE))
        branch.evidence, branch.work = prepared, None
        return p.Vote(id=asked.id, branch=asked.branch, commit=prepared)

    # ---- one phase -----------------------------------------------------------------------------

    def _commit_in_one_phase(self, stream: Stream, asked: p.Prepare) -> None:
        """Commits the only branch of a transaction. Unless that certainly succeeds, the marker gives the answer."""
        branch = self._branch(asked.id, asked.branch)
        with branch.lock:
            failure = self._commit_work(branch, asked)
            if failure is None:
                branch.register = p.RegisterAnswer(committed=True)
                self._has_ended(branch, asked.branch.id, types.BRANCH_OUTCOME_COMMITTED)
        self._settle(stream, asked.id, asked.branch, failure)

    def _commit_work(self, branch: Branch, asked: p.Prepare) -> types.AbortReason | None:
        """Returns why the work may not have committed."""
        work = branch.work
        if not isinstance(work, LocalWork) or branch.continues or asked.HasField("operation"):
            return reason_of("the participant has no open work of this branch")
        session = work.take()
        if isinstance(session, Failure):
            return reason_of(session.problem, kind_of(session.is_conflict, types.ABORT_KIND_LOCAL_FAILURE))

        branch.may_have_committed, close = True, True
        try:
            name = self._name(asked.id, asked.branch.id)
            work.database.commit_in_one_phase(name, session, work.time_left, work.answer_wait)
            close = False
            return None
        except (psycopg.Error, HookError, PactumError) as error:
            return refusal("its work could not be committed", error)
        finally:
            session.release(close=close)

    def _settle(
        self, stream: Stream, id: types.TransactionId, wire: types.Branch, failure: types.AbortReason | None = None
    ) -> None:
        """Answers with the outcome of a single branch, which aborts unless it has committed.

        It does not wait for the branch's lock. The marker decides a race with the commit, as between two processes.
        """
        branch = self._branch(id, wire)
        reason = failure or reason_of(
            "it had not committed when its outcome was requested", types.ABORT_KIND_OWNER_ENDED
        )
        if (work := branch.work) is not None:
            work.stop(reason.message)

        is_prepared = branch.evidence is not None and branch.outcome is None
        database, is_open = branch.database, branch.register is None and not is_prepared
        if is_open and isinstance(database, Postgres) and not database._availability.outage:
            found = database._markers.settle(self._name(id, wire.id), reason)
            if not found.unknown:
                branch.register = branch.register or found

        answer = p.RegisterAnswer(id=id, branch=wire)
        answer.MergeFrom(branch.register or p.RegisterAnswer(unknown=True))
        stream.send(register_answer=answer)
        if branch.outcome is None:
            self._drop(branch, wire.id)

    # ---- phase 2 -------------------------------------------------------------------------------

    def _end(
        self, stream: Stream | None, id: types.TransactionId, wire: types.Branch, decided: types.Evidence | None
    ) -> None:
        """Commits an execution of a branch, or aborts the branch if there is none."""
        branch = self._branch(id, wire)
        if decided is None and (work := branch.work) is not None:
            # Not behind the lock, because the work may be waiting for another branch.
            work.stop("the transaction was aborted")
        with branch.lock:
            if branch.may_have_committed and not (branch.register and branch.register.HasField("aborted")):
                if stream and branch.register and branch.register.committed:
                    stream.send(finished=p.Finished(id=id, branch=wire, outcome=types.BRANCH_OUTCOME_COMMITTED))
                elif stream:
                    stream.send(failed=p.Failed(id=id, branch=wire, message="its own database holds the decision"))
                return

            if decided is None:
                known = branch.outcome == types.BRANCH_OUTCOME_ABORTED
            else:
                known = branch.outcome == types.BRANCH_OUTCOME_COMMITTED and same_execution(branch.evidence, decided)
            # A scan has found it prepared if a coordinator was asked, unless it has ended since the question.
            if not known or (stream is None and time.monotonic() - branch.changed >= SCAN_INTERVAL / 2):
                name = self._name(id, wire.id)
                try:
                    if decided is None and isinstance(branch.work, StoreWork):
                        outcome = types.BRANCH_OUTCOME_ABORTED  # The changes have never left the memory.
                    elif decided is None:
                        found = self._asked[wire.resource].get((id.gid, wire.id))
                        outcome = branch.database.abort(name, branch.evidence or found)
                    else:
                        own = branch.vote is not None and same_execution(branch.evidence, decided)
                        outcome = branch.database.commit(name, decided, own)
                        branch.evidence = decided
                except (psycopg.Error, HookError, PactumError) as error:
                    log.log(
                        logging.DEBUG if branch.failed else logging.WARNING, "%s has not ended yet: %s", name, error
                    )
                    branch.failed = True
                    if stream:
                        stream.send(failed=p.Failed(id=id, branch=wire, message=short(error)))
                    return
                self._has_ended(branch, wire.id, outcome)
            outcome = branch.outcome or types.BRANCH_OUTCOME_ABORTED
        if decided is not None:
            with self._lock:
                if (committed := (id.incarnation, id.gid)) not in self.committed:
                    self.committed.append(committed)
        if stream:
            stream.hold(finished=p.Finished(id=id, branch=wire, outcome=outcome))

    def _has_ended(self, branch: Branch, number: int, outcome: types.BranchOutcome) -> None:
        with self.changed:
            if branch.outcome is None:
                self._ended.append((branch.id.gid, number, branch.database.name))
            branch.outcome, branch.work, branch.changed = outcome, None, time.monotonic()
            self._last_end = branch.changed
            while len(self._ended) > REMEMBERED_MAX:
                self._branches.pop(self._ended.popleft(), None)
            inherited = self._inherited[branch.database.name]
            if inherited or self.is_finishing:
                inherited.discard(self._name(branch.id, number))
                self.changed.notify_all()

    # ---- recovery ------------------------------------------------------------------------------

    def _scan(self, database: Resource) -> None:
        """Lists what is prepared after each attach and regularly, and asks for missing decisions."""
        attached: set[bytes] = set()
        turn, failed = 0, False
        while not self.stopping.is_set():
            streams = self._attached(b"")
            now_attached = {stream.incarnation for stream in streams}
            news = now_attached - attached
            if news and self.stopping.wait(TOLD_WITHIN):
                return
            attached = now_attached
            self._give_up(database)
            if streams:
                turn += 1
                try:
                    prepared = database.prepared(self._prefix())
                    with self.changed:
                        if database.name in self._unlisted:
                            self._unlisted.remove(database.name)
                            self._inherited[database.name] = {one.name for one in prepared}
                        self._inherited[database.name] &= {one.name for one in prepared}
                        self.changed.notify_all()
                    # Another process has the young ones, unless this one was just started.
                    found = {one.name: one.evidence for one in prepared if news or one.seconds > SCAN_INTERVAL / 2}
                    self._inquire(database, self._undecided(database) | found, turn)
                    if isinstance(database, Postgres):
                        self._report_lost(database)
                    failed = False
                except Exception as error:
                    if not failed:
                        log.warning("the prepared branches of %s cannot be listed: %s", database.name, error)
                    failed = True
                for stream in streams:
                    stream.add_missing(database)
                self._renew_label(database)
            with self.changed:
                interval = ASK_INTERVAL if self._asked[database.name] else SCAN_INTERVAL
                self.changed.wait_for(partial(self._has_news, attached), interval)

    def _report_lost(self, database: Postgres) -> None:
        """Tells a coordinator of the commits that the database has lost."""
        for id, number in map(branch_of, database.lost()):
            wire, outcome = types.Branch(id=number, resource=database.name), types.BRANCH_OUTCOME_HEURISTIC_HAZARD
            for stream in self._attached(id.incarnation)[:1]:
                stream.send(finished=p.Finished(id=id, branch=wire, outcome=outcome))

    def _has_news(self, attached: set[bytes]) -> bool:
        """Whether there is a stream to another coordinator than these."""
        return self.stopping.is_set() or any(
            stream.incarnation and stream.incarnation not in attached for stream in self.streams
        )

    def _give_up(self, database: Resource) -> None:
        """Rolls back work that nobody asked for until its deadline: its coordinator may have stopped."""
        with self._lock:
            late = [
                (number, branch, branch.work)
                for (_, number, _), branch in self._branches.items()
                if branch.database is database and branch.work is not None and not branch.work.time_left
            ]
        for number, branch, work in late:
            if self._drop(branch, number):
                self.threads.submit(work.stop, "its deadline has passed")

    def _drop(self, branch: Branch, number: int) -> bool:
        """Makes sure that a branch which has not voted never votes yes. Returns false if it is too late."""
        # If the lock is taken, it is being prepared or ended.
        if not branch.lock.acquire(blocking=False):
            return False
        try:
            if branch.vote is None:
                self._has_ended(branch, number, types.BRANCH_OUTCOME_ABORTED)
            return branch.vote is None
        finally:
            branch.lock.release()

    def abandon(self, id: types.TransactionId, branches: Sequence[types.Branch]) -> None:
        """The application has aborted. A branch that was not enlisted yet gets no Abort from the coordinator."""
        for wire in branches:
            with self._lock:
                branch = self._branches.get((id.gid, wire.id, wire.resource))
            if branch is not None and (work := branch.work) is not None and self._drop(branch, wire.id):
                work.stop("the transaction was aborted")
                if isinstance(work, LocalWork):
                    work.wait_for_rollback()

    def _undecided(self, database: Resource) -> dict[str, types.Evidence]:
        """The branches that voted yes here. Somebody may have ended them by hand, and a coordinator must know."""
        with self._lock:
            return {
                self._name(branch.id, number): branch.evidence
                for (_, number, _), branch in self._branches.items()
                if branch.database is database and branch.evidence is not None and branch.outcome is None
            }

    def _inquire(self, database: Resource, prepared: dict[str, types.Evidence], turn: int) -> None:
        asked = self._asked[database.name] = {}
        for name, evidence in prepared.items():
            id, number = branch_of(name)
            wire = types.Branch(id=number, resource=database.name)
            with self._lock:
                branch = self._branches.get((id.gid, wire.id, wire.resource))
            if branch is not None:
                if time.monotonic() - branch.changed < SCAN_INTERVAL / 2:
                    # Its decision is probably on its way, or it has ended since the list was made.
                    continue
                if branch.evidence is not None and same_execution(branch.evidence, evidence):
                    # That of the vote, which names an earlier position in the write-ahead log.
                    evidence = branch.evidence
                if branch.vote is not None:
                    wire.instance = self.instance
            streams = self._attached(id.incarnation)
            if streams and ((id.gid, wire.id) not in self._quarantined or turn % QUARANTINE_TURNS == 0):
                asked[id.gid, wire.id] = evidence
                # Every second time another coordinator, because the owner may hang.
                stream = streams[turn % 2 % len(streams)]
                stream.send(inquiry=p.Inquiry(id=id, branch=wire, evidence=evidence))

    # ---- messages ------------------------------------------------------------------------------

    def receive(self, stream: Stream, message: p.CoordinatorMessage) -> None:
        """Handles a message of a coordinator."""
        kind = message.WhichOneof("message")
        if kind == "welcome":
            self.welcomed(stream, message.welcome)
        elif kind == "enlist_answer":
            stream.answered(message.enlist_answer)
        elif kind == "prepare":
            prepare = message.prepare
            handle = self._commit_in_one_phase if prepare.one_phase else self._prepare
            self._run(self._preparing, stream, prepare.id, prepare.branch, kind, partial(handle, stream, prepare))
        elif kind == "settle":
            id, wire = message.settle.id, message.settle.branch
            self._run(self._ending, stream, id, wire, kind, partial(self._settle, stream, id, wire))
        elif kind == "commit":
            self._run_end(stream, message.commit.id, message.commit.branch, kind, message.commit.evidence)
        elif kind == "abort":
            self._run_end(stream, message.abort.id, message.abort.branch, kind, None)
        elif kind == "inquiry_answer":
            answer = message.inquiry_answer
            asked = (answer.id.gid, answer.branch)
            names = [name for name in self.databases if asked in self._asked[name]]
            if not names:
                return
            wire = types.Branch(id=answer.branch, resource=names[0])
            if answer.HasField("commit"):
                self._run_end(None, answer.id, wire, kind, answer.commit)
            elif answer.HasField("abort"):
                self._run_end(None, answer.id, wire, kind, None)
            elif answer.HasField("quarantine") and asked not in self._quarantined:
                self._quarantined.add(asked)
                log.error("%s stays prepared: an operator must end it", self._name(answer.id, answer.branch))
        elif kind == "examine":
            wire = types.Branch(id=message.examine.call_id, resource=message.examine.resource)
            run = partial(self._examine, stream, message.examine)
            self._run(self._ending, stream, types.TransactionId(), wire, kind, run)
        elif kind == "overrule" and isinstance(
            store := self.databases.get(message.overrule.branch.resource), StoreResource
        ):
            run = partial(self._overrule, stream, store, message.overrule)
            self._run(self._ending, stream, types.TransactionId(), message.overrule.branch, kind, run)
        elif kind == "overrule":
            problem = "this participant ends no branch by hand: use `pactum branch finish`"
            stream.send(overrule_answer=p.OverruleAnswer(call_id=message.overrule.call_id, problem=problem))
        elif kind == "set_draining":
            self.draining = message.set_draining.draining
            for stream in self._attached(b""):
                stream.send(draining=p.Draining(draining=self.draining or self.is_finishing))
        elif kind == "refused":
            log.error("the coordinator refused a message: %s", message.refused)
        else:
            log.debug("ignored a message of an unknown kind")

    def _run_end(
        self,
        stream: Stream | None,
        id: types.TransactionId,
        wire: types.Branch,
        kind: str,
        decided: types.Evidence | None,
    ) -> None:
        self._run(self._ending, stream, id, wire, kind, partial(self._end, stream, id, wire, decided))

    def _run(
        self,
        threads: dict[str, Threads],
        stream: Stream | None,
        id: types.TransactionId,
        wire: types.Branch,
        kind: str,
        work: Callable[[], None],
    ) -> None:
        """Handles a message in another thread, unless it repeats one that is being handled.

        The answers about one transaction are sent together, since its coordinator waits for all of them.
        """
        transaction, message = (stream, id.gid), (wire.id, wire.resource, kind)

        def run() -> None:
            try:
                work()
            except Exception:
                log.exception("a message could not be handled; the coordinator repeats it")
            finally:
                with self._lock:
                    self._handling[transaction].discard(message)
                    if not self._handling[transaction]:
                        del self._handling[transaction]
                        if stream:
                            stream.flush()

        with self._lock:
            is_new = message not in self._handling.get(transaction, ())
            if wire.resource in threads and is_new and not self.stopping.is_set():
                # If no thread can be started, the next repetition must count as new.
                threads[wire.resource].start(run)
                self._handling.setdefault(transaction, set()).add(message)

    def _overrule(self, stream: Stream, store: StoreResource, asked: p.Overrule) -> None:
        name, presence = self._name(asked.id, asked.branch.id), p.BRANCH_PRESENCE_UNKNOWN
        log.warning("an operator ends %s by hand", name)
        try:
            if store.overrule(name, asked.evidence, asked.commit):
                presence = p.BRANCH_PRESENCE_COMMITTED if asked.commit else p.BRANCH_PRESENCE_ABORTED
        except HookError as error:
            log.warning("%s may not have ended: %s", name, error)
        stream.send(overrule_answer=p.OverruleAnswer(call_id=asked.call_id, presence=presence))

    def _examine(self, stream: Stream, asked: p.Examine) -> None:
        """Tells operators what is prepared. If they ask for all branches, the database's problems come first."""
        database = self.databases[asked.resource]
        if isinstance(database, Postgres):
            answer = examine(database, self._prefix(), asked)
        else:
            answer = examine_store(database, self._prefix(), asked)

        if asked.limit and not asked.branches and (problems := self._problems(database, answer.problem)):
            report(stream.target, self.instance, problems)
        stream.send(examined=answer)

    def _problems(self, database: Resource, failure: str) -> list[Waiting]:
        """`failure` says why its branches could not be listed."""
        if failure:
            return [cannot_take_part(database, failure)]
        if not isinstance(database, Postgres):
            return []

        self.fitness[database.name].start()
        unfit = self.fitness[database.name].problem()
        return ([cannot_take_part(database, unfit)] if unfit else []) + waiting_messages(database)


def can_work(database: Resource) -> bool:
    """A wait for a store is futile once its hooks can no longer run."""
    return isinstance(database, Postgres) or not database.hooks.has_stopped()


def same_execution(one: types.Evidence | None, other: types.Evidence) -> bool:
    """Whether both are about the same prepared work. Anchors differ each time that the work is looked at."""
    return one is not None and one.execution == other.execution


def kind_of(conflict: bool, otherwise: types.AbortKind) -> types.AbortKind:
    """The kind of a no. A repetition can avoid a conflict."""
    return types.ABORT_KIND_LOCK_TIMEOUT if conflict else otherwise


def no(asked: p.Prepare, problem: str, kind: types.AbortKind = types.ABORT_KIND_LOCAL_FAILURE) -> p.Vote:
    """A no. Said only in answer to Prepare."""
    return p.Vote(id=asked.id, branch=asked.branch, abort=reason_of(problem, kind))


def reason_of(problem: str, kind: types.AbortKind = types.ABORT_KIND_LOCAL_FAILURE) -> types.AbortReason:
    """Why a branch aborts."""
    return write_reason(kind, problem, None)


def refusal(what: str, error: Exception) -> types.AbortReason:
    """The same after an error at the end of its work. Coordinators count these by the server's SQLSTATE."""
    sqlstate = error.sqlstate if isinstance(error, psycopg.Error) else None
    return write_reason(kind_of(is_conflict(error), types.ABORT_KIND_VOTED_NO), f"{what}: {error}", sqlstate)

"""The transaction that a piece of work belongs to, and the headers that carry it: see docs/reference/protocol.md."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterable
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any
from uuid import UUID

from . import _spelling as spelling
from ._failure import Failure
from ._spelling import BranchKind
from ._tasks import Tasks
from ._threads import complete
from ._turn import current_runner
from ._uses import Uses
from .errors import PactumError
from .v1.types_pb2 import Branch, TransactionId

if TYPE_CHECKING:
    from ._branch import BranchWork
    from ._store_work import Addition
    from ._stream import LateEnlistment
    from ._work import Work


#: The limits of coordinators: for branches with work, and for calls that continue such work.
BRANCHES_MAX = 64
CALLS_MAX = 4096

#: The current context, for each thread and each asyncio task.
active: ContextVar[Context | None] = ContextVar("pactum", default=None)


class Context:
    """A global transaction, as the work inside it sees it. It may be used by several threads at once.

    ``with pactum.transaction() as tx`` returns one, and in a service behind one of the middlewares
    :func:`pactum.current` does.
    """

    def __init__(self, id: TransactionId, time_left: float) -> None:
        self._id = id
        #: When the transaction or the request began in this process.
        self._since = time.monotonic()
        self._timeout = min(time_left, spelling.TIME_LEFT_MAX)
        self._deadline = self._since + self._timeout
        self._lock = threading.Lock()
        self._branches: dict[int, Branch] = {}
        #: Those that do not merely stand for a call.
        self._with_work: list[Branch] = []
        self._unanswered = 0
        #: For each unanswered call, the task or thread that waits for it. `None` if that is not known.
        self._callers: list[object] = []
        #: Why the branches must not be named.
        self._broken: Failure | None = None
        #: The branches of this process that the coordinator may not know yet.
        self._late: list[LateEnlistment] = []
        #: A resource in which a called service has left statements for the vote, and one that was used after that.
        self._deferred = ""
        self._overtaking = ""
        self._tasks = Tasks()
        self._uses = Uses()
        self._can_retry = False
        #: Whether it is committed through this object, so that the commit names all its branches.
        self._is_origin = False
        #: Whether it was begun by `with`, so that its commit blocks this thread.
        self._blocks = False
        #: The blocks of `begin()` and the calls of `add` that have not ended.
        self._open: set[BranchWork | Addition] = set()
        #: The blocks with `join=True` that have not ended.
        self._joined: set[object] = set()
        #: Which block was still open when its own block ended.
        self._cut_short: Failure | None = None
        #: Whether the response has started, so that its caller learns of no more branches.
        self._answered = False
        #: Whether its block has ended, or its response is complete.
        self._ended = False
        #: The local transactions that its blocks use, and those of them for which it has enlisted a branch.
        self._work: set[Work[Any]] = set()
        self._enlisted_work: set[Work[Any]] = set()
        #: Why the transaction must abort.
        self._failure: Failure | None = None
        #: The resources in which the transaction has two local transactions, although it has not declared that.
        self._split: list[str] = []
        self._unfinished: tuple[str, ...] = ()

    @classmethod
    def parse(cls, header: str) -> Context:
        """Reads the value of a ``pactum-context`` header.

        Raises ``ValueError`` if it is malformed. Refuse the request then: its caller expects the work to be part of
        the transaction.
        """
        context = cls(*spelling.read_context(header))
        # The caller may have used any database.
        context._uses.note_service(open_calls=0)
        context._tasks.note_owner()
        return context

    @property
    def id(self) -> str:
        """The transaction's id, as ``pactum tx show`` takes it."""
        return str(UUID(bytes=self._id.gid))

    @property
    def time_left(self) -> float:
        """Seconds until the transaction is aborted if it is undecided."""
        return max(0.0, self._deadline - time.monotonic())

    @property
    def unfinished(self) -> tuple[str, ...]:
        """After the commit: the resources whose branches had not committed in time. Usually there are none.

        They will, but their work may not be visible yet, and the others may have committed before them.
        """
        return self._unfinished

    @property
    def can_retry(self) -> bool:
        """After the block: whether the transaction has aborted, and the same work may succeed if it is run again.

        It also tells of a conflict in a called service, for which the block has raised an error of its HTTP client.
        """
        return self._can_retry

    def __repr__(self) -> str:
        return f"<pactum.Context {self.id}>"

    # ---- headers -------------------------------------------------------------------------------

    def header(self) -> str:
        """The value of ``pactum-context`` for a call that starts now. Pass its response to :meth:`record`.

        :func:`pactum.carry` does both for requests and httpx. After the first ``begin`` of a database, this method
        waits for one answer of the coordinator.
        """
        return complete(self._header(None, in_loop=False))

    def record(self, enlisted: Iterable[str], aborted: Iterable[str] = ()) -> None:
        """Reads ``pactum-enlisted`` and ``pactum-aborted`` of a response, also of an error."""
        entries = [entry.strip(" \t") for line in enlisted for entry in line.split(",")]
        with self._lock:
            self._unanswered = max(0, self._unanswered - 1)
            self._uses.note_service(self._unanswered)
            self._forget_caller()
            for line in aborted:
                self._break(spelling.read_aborted(line))
            may_overtake = bool(self._deferred)
            for entry in entries:
                if (branch := spelling.read_branch(entry)) is not None:
                    self._add_called(branch, may_overtake)
                elif entry == spelling.MORE:
                    # A call of that service was not answered, and never will be.
                    self._unanswered += 1
                elif entry == spelling.MUST_ABORT:
                    self._break(Failure("the work of a called service failed, or it has too many branches"))
                else:
                    self._break(Failure("the list of branches in a response is malformed"))
        if entries:
            self._note_task()
        self._judge_split()
        self._judge_overtaking()

    def response_headers(self) -> list[tuple[str, str]]:
        """The headers for the response to the call that brought this context. Send them with an error too."""
        self._tasks.note_owner()
        with self._lock:
            failure = self._objection_without_vote()
            if failure is not None:
                entries = [spelling.MUST_ABORT]
            else:
                entries = [spelling.write_branch(branch) for branch in self._branches.values()]
                entries += [spelling.MORE] * (self._unanswered > 0)
            if self._failure is not None and self._failure.is_conflict:
                # The vote would say it too, but a caller that gets an error asks for no vote.
                failure = self._failure
        headers = [(spelling.ENLISTED_HEADER, line) for line in spelling.write_lines(entries)]
        if failure is not None:
            headers.append((spelling.ABORTED_HEADER, spelling.write_aborted(failure)))
        return headers

    def enlisted_header(self) -> str | None:
        """Only ``pactum-enlisted`` of :meth:`response_headers`, in one line. It reports a failure without a reason."""
        return ",".join(value for name, value in self.response_headers() if name == spelling.ENLISTED_HEADER) or None

    # ---- for this package ----------------------------------------------------------------------

    async def _header(self, caller: object, *, in_loop: bool) -> str:
        # The order of the enlistments is the commit order, so the called service must not enlist before this process.
        for late in list(self._late):
            if not await late.settle(in_loop=in_loop):
                self._fail(Failure("the transaction's coordinator did not answer", is_conflict=True))
                break
        if self._answered or self._ended:
            self._stop_late_task()
        with self._lock:
            self._unanswered += 1
            self._uses.note_service(self._unanswered)
            self._callers.append(caller)
        return spelling.write_context(self._id, self.time_left)

    def _forget_caller(self) -> None:
        for caller in (current_runner(), None):
            if caller in self._callers:
                return self._callers.remove(caller)

    def _objection_without_vote(self) -> Failure | None:
        """Why the caller must abort, if no branch of this process would say so in its vote."""
        if self._broken is not None:
            return self._broken
        if self._failure is not None and not any(work.is_enlisted for work in self._work):
            return self._failure
        if self._enlisted_work:
            return None
        if self._open or (self._joined and (self._branches or self._unanswered)):
            return Failure("the service has answered before its work was done")
        return self._tasks.objection()

    def _objection(self) -> Failure | None:
        """Why the application must not ask for the commit. A conflict comes first, since it can cause the others."""
        failures = [failure for failure in (self._failure, self._cut_short, self._broken) if failure is not None]
        return max(failures, key=lambda failure: failure.is_conflict, default=None)

    def _note_task(self) -> None:
        self._tasks.note_work(self, inherits=active.get() is self)

    def _stop_late_task(self) -> None:
        """The rest of the task's work comes too late, so its first part must not commit."""
        if self._tasks.has_current():
            self._join_failed(Failure("a task has gone on with its work after the response: await it"))

    def _note_statement(self, database: str) -> None:
        if self._deferred:
            self._overtaking = database
            self._judge_overtaking()

    def _judge_overtaking(self) -> None:
        if self._overtaking:
            problem = (
                f"work in {self._overtaking} would run before the statements that a called service has left for the "
                f"commit in {self._deferred}, without their rows and locks: call that service last"
            )
            self._fail(Failure(problem))

    def _enter(self, block: BranchWork | Addition, work: Work[Any]) -> None:
        """Notes that a block of `begin()` starts. Raises if the transaction cannot have its work."""
        with self._lock:
            is_late, failure = self._answered or self._ended, self._failure
            if not is_late:
                self._open.add(block)
                self._work.add(work)
        if is_late:
            why = "the response has started" if self._answered else "the transaction has ended"
            error = PactumError(f"{why}, and more work cannot be part of it: do it before")
            self._fail(Failure.of(work.database.name, error))
            self._stop_late_task()
            raise error
        self._note_task()
        if failure is not None:
            work.fail(failure)

    def _close(self) -> None:
        """Its own block has ended. Each block of `begin()` has ended, or is refused, or makes it abort."""
        with self._lock:
            self._ended = True
            if self._joined:
                self._cut_short = Failure("commit was requested before a block that had joined it was done")
            elif blocks := list(self._open):
                names = ", ".join(sorted({block.database.name for block in blocks}))
                self._cut_short = Failure(f"{names}: commit was requested before its work was done")
            else:
                self._cut_short = self._tasks.objection()

    def _fail(self, failure: Failure) -> None:
        """Makes the transaction abort, and rolls back its work in this process. Does not block."""
        with self._lock:
            if self._ended or self._failure is not None:
                return
            self._failure, failed = failure, list(self._work)
        for work in failed:
            work.fail(failure)

    def _join_failed(self, failure: Failure) -> None:
        """The same for a block with `join=True`. It counts after the response too, until the work has voted."""
        self._fail(failure)
        if not self._is_origin:
            for work in list(self._work):
                work.fail(failure)

    def _request_failed(self, failure: Failure) -> None:
        """The request that brought this context has failed. If it has done no work, its caller may repeat it."""
        if self._branches or self._work:
            self._fail(failure)

    def _enlisted(self, branch: Branch) -> None:
        with self._lock:
            self._add(branch)
        self._judge_split()

    def _judge_split(self) -> None:
        """Whether split work does harm cannot be known: an UPDATE may also be right to find no row."""
        for resource in list(self._split):
            problem = (
                f"the work in {resource} is split between two local transactions, which do not see each other's "
                "changes: give a service all its work in one call, or begin with separate_branches=True"
            )
            self._fail(Failure(problem))

    def _break(self, failure: Failure) -> None:
        self._broken = self._broken or failure

    def _add_called(self, branch: Branch, may_overtake: bool) -> None:
        if failure := spelling.read_stand_in(branch):
            self._break(failure)
        kind = BranchKind.of(branch.id)
        if kind is BranchKind.AT_VOTE:
            self._deferred = branch.resource
        elif may_overtake and kind is not BranchKind.REMOTE and branch.id not in self._branches:
            self._overtaking = branch.resource
        self._add(branch)

    def _add(self, branch: Branch) -> None:
        if (same := self._branches.get(branch.id)) is not None:
            if (same.resource, same.instance) != (branch.resource, branch.instance):
                self._break(Failure("two branches have the same id"))
            return
        kind = BranchKind.of(branch.id)
        instances = {known.instance for known in self._with_work if known.resource == branch.resource}
        # One process of an SDK continues its local transaction. At a gateway, each branch has its own.
        others = instances if kind is BranchKind.WITHDRAWABLE else instances - {branch.instance}
        if others and kind is not BranchKind.REMOTE and not spelling.has_separate_branches(self._id.gid):
            self._split.append(branch.resource)
        self._branches[branch.id] = branch
        if kind is not BranchKind.CALL:
            self._with_work.append(branch)
        if len(self._with_work) > BRANCHES_MAX:
            self._break(Failure(f"there are more than {BRANCHES_MAX} branches"))
        if len(self._branches) - len(self._with_work) > CALLS_MAX:
            self._break(Failure(f"more than {CALLS_MAX} calls have continued earlier work"))

    def _branch_set(self) -> tuple[list[Branch], bool, Failure | None]:
        """The known branches, whether others may have enlisted, and why they can never be committed."""
        with self._lock:
            return list(self._branches.values()), self._unanswered > 0, self._broken


def current() -> Context | None:
    """The transaction of the current thread or asyncio task, or ``None``."""
    return active.get()


def required(given: Context | None) -> Context:
    """The given context, or the current one."""
    context = given or active.get()
    if context is None:
        raise PactumError(
            "there is no transaction here: use `with pactum.transaction()`, or a middleware of this package. "
            "A new thread does not inherit it: pass it on, as in begin(tx)"
        )
    return context

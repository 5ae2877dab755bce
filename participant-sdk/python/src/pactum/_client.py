"""The application's side: begins transactions, and commits or aborts them."""

import asyncio
import contextlib
import os
import time
import uuid
from collections.abc import Iterator, Mapping, Sequence
from contextvars import Token
from pathlib import Path
from types import TracebackType
from typing import Any, Literal, get_args
from weakref import WeakSet

import psycopg

from . import _exit
from ._availability import name_outage
from ._channel import CallFailed, LogDown, Target, Tls, jitter, short
from ._context import BRANCHES_MAX, Context, active
from ._coordinators import Coordinators
from ._failure import Failure
from ._log import log
from ._origin import caller
from ._participant import Participant
from ._postgres import Postgres
from ._process import ensure_not_forked, leave_grpc, use_grpc, wait_until_grpc_has_stopped
from ._reports import report_urgent_failure
from ._snapshot import Snapshot
from ._spelling import ORDER_LABEL, is_lone_commit, is_outage
from ._stalls import stalled_by
from ._store import Store
from ._store_resource import StoreResource
from ._threads import Threads, result_of
from ._traces import Trace
from .errors import Aborted, HeuristicOutcome, OutcomeUnknown, PactumError, Refused
from .v1 import transactions_pb2 as t
from .v1 import types_pb2 as types

#: How long after the deadline to ask for an outcome whose answer was lost.
_GRACE = 30.0
#: How long to wait for one answer. A coordinator answers within 5 s of the decision.
_ANSWER_WAIT = 15.0
_ABORT_WAIT = 5.0
#: How long to wait for running work when the service stops.
_CLOSE_WAIT = 10.0

#: How long a branch waits for those that were begun after it, before it commits.
CommitOrder = Literal["bounded", "unlimited", "none"]
_DEFAULT_ORDER: CommitOrder = "unlimited"


def _checked(order: CommitOrder) -> CommitOrder:
    if order not in get_args(CommitOrder):
        raise Refused("the commit order must be bounded, unlimited or none")
    return order


class Pactum:
    """This process's connection to the coordinators, made by :func:`connect`."""

    def __init__(
        self,
        addresses: Sequence[str],
        *,
        databases: Sequence[Postgres | Store[Any]] = (),
        tls: Tls | None = None,
        token_file: str | Path | None = None,
        strict: bool = True,
        commit_order: CommitOrder = _DEFAULT_ORDER,
    ) -> None:
        if not addresses:
            raise Refused("the address of a coordinator is needed")
        if not strict:
            raise Refused(
                "the SDK is always strict: remove strict=False, and pass join=False to a transaction inside another "
                "one that should commit separately"
            )
        ensure_not_forked()
        self._commit_order = _checked(commit_order)
        self._targets = [Target(address, tls, token_file) for address in addresses]
        self._threads = Threads(64, "pactum-transaction")
        resources = [each._new_resource() if isinstance(each, Store) else each for each in databases]
        self._participant = Participant(self._targets, resources) if resources else None
        self._coordinators = Coordinators(self._targets, self._participant.targets if self._participant else None)
        self._closed, self._process = False, os.getpid()
        if self._participant is not None:
            use_grpc(self)
            _participants.add(self._participant)
            _exit.finish_at_exit(self._participant)

    def targets(self) -> list[Target]:
        """The coordinators to ask, in this order."""
        return self._coordinators.all()

    def transaction(
        self,
        name: str = "",
        *,
        timeout: float = 30.0,
        labels: Mapping[str, str] | None = None,
        join: bool | None = None,
        commit_order: CommitOrder | None = None,
        waiting_rule: bool = True,
        separate_branches: bool = False,
    ) -> Transaction:
        """See :func:`pactum.transaction`."""
        request = t.BeginRequest(details=types.Details(name=name or caller(), labels=labels))
        request.separate_branches = separate_branches
        return Transaction(self, request, timeout, join, _checked(commit_order or self._commit_order), waiting_rule)

    def snapshot(self, *databases: Postgres) -> Snapshot:
        """See :func:`pactum.snapshot`."""
        return Snapshot(self, databases)

    def wait_for_recovery(self, timeout: float = 30.0) -> bool:
        """Waits for the branches that were prepared when this process connected. Returns whether they have ended.

        Call it before a migration: ``ALTER TABLE`` would wait for their locks, and block all readers meanwhile.
        """
        if stores := self._stores_of_this_loop():
            raise Refused(
                f"this would block the event loop, which the hooks of store {stores[0].name} need: "
                "use `await asyncio.to_thread(connection.wait_for_recovery)`"
            )
        return self._participant is None or self._participant.wait_for_prepared(timeout, own=False)

    def _stores_of_this_loop(self) -> list[StoreResource]:
        stores = self._participant.stores if self._participant else []
        return [store for store in stores if store.hooks.needs_this_thread()]

    def close(self) -> None:
        """Refuses new work, waits for the work that has begun, and stops taking part.

        Open work gets 10 s, and then aborts. Prepared work gets 5 s more, and is then left to another process.
        With asyncio, use ``async with`` instead: this blocks, so a store with async hooks can finish nothing.
        """
        global _default
        if _default is self:
            _default = None
        if self._process != os.getpid():
            return  # Its threads and connections are those of the parent.
        self._closed = True
        for store in self._stores_of_this_loop():
            store.hooks.close()
        if self._participant is not None:
            self._participant.finish(for_good=True)

        until = time.monotonic() + _CLOSE_WAIT
        targets = self.targets()
        detached = self._participant is None or self._participant.close(until)
        if self._threads.close(until):
            for target in targets:
                target.close()
            if detached:
                leave_grpc(self)

    def __enter__(self) -> Pactum:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Pactum:
        if self._participant is not None and self._participant.stores:
            try:
                await result_of(self._threads.submit(self._participant.check_async_stores))
            except BaseException:
                await self.__aexit__()
                raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await asyncio.to_thread(self.close)


class Transaction:
    """Made by :func:`transaction`, for use with ``with`` or ``async with``."""

    def __init__(
        self,
        pactum: Pactum,
        request: t.BeginRequest,
        timeout: float,
        join: bool | None,
        order: CommitOrder = _DEFAULT_ORDER,
        waiting_rule: bool = True,
    ) -> None:
        self._order, self._has_waiting_rule = order, waiting_rule is not False
        self._pactum, self._request, self._timeout, self._join = pactum, request, timeout, join
        request.timeout.FromMilliseconds(int(timeout * 1000))
        self._owner = pactum._targets[0]
        self._context: Context | None = None
        self._token: Token[Context | None] | None = None
        #: The surrounding transaction, while this block is a part of it.
        self._joined: Context | None = None
        self._trace: Trace | None = None

    def __enter__(self) -> Context:
        if (outer := self._outer()) is not None:
            return outer
        self._join_trace()
        context = self._enter(self._begin())
        context._blocks = True
        return context

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            if error is None:
                # A task of this thread's event loop could not go on during the wait.
                for pause in self._pauses(only_threads=True):
                    time.sleep(pause)
        except BaseException as interruption:
            self._end_here(interruption)
            raise
        self._end_here(error)

    def _end_here(self, error: BaseException | None) -> None:
        if (context := self._leave(error)) is not None:
            self._end(context, error)

    async def __aenter__(self) -> Context:
        if (outer := self._outer()) is not None:
            return outer
        self._join_trace()
        return self._enter(await result_of(self._pactum._threads.submit(self._begin)))

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            if error is None:
                for pause in self._pauses(only_threads=False):
                    await asyncio.sleep(pause)
        except asyncio.CancelledError as cancelled:
            await self._end_in_thread(cancelled)
            raise
        await self._end_in_thread(error)

    def _pauses(self, *, only_threads: bool) -> Iterator[float]:
        """Yields seconds to sleep while the commit waits for tasks and threads."""
        context = self._context
        if context is not None:
            context._tasks.note_owner()
            yield from context._tasks.pauses(only_threads=only_threads)

    async def _end_in_thread(self, error: BaseException | None) -> None:
        if (context := self._leave(error)) is None:
            return
        must_abort = context._objection() is not None
        try:
            await result_of(self._pactum._threads.submit(self._end, context, error))
        except asyncio.CancelledError as cancelled:
            if error is not None or must_abort:
                raise
            unknown = OutcomeUnknown(context.id, "its task was cancelled during the commit")
            log.error("%s", unknown)
            raise cancelled from unknown
        except PactumError as failed:
            # The connection was closed. That must not hide the exception of the block.
            if error is None or isinstance(failed, HeuristicOutcome):
                raise

    def _outer(self) -> Context | None:
        """The surrounding transaction, if this block joins it."""
        if self._context is not None or self._joined is not None:
            raise PactumError("this transaction has begun before: call pactum.transaction() for each block")
        outer = active.get()
        if outer is not None and outer._ended and self._join:
            late = "the transaction that this block would join has ended: await its task before that"
            outer._join_failed(Failure(late))
            raise PactumError(late)
        if outer is None and self._join:
            raise Refused("there is no transaction to join: a new thread does not inherit it")
        if outer is None or outer._ended:
            return None
        if self._join is None:
            nested = (
                "a transaction is open already: pass join=True to take part in it, or join=False to commit separately"
            )
            # Otherwise a caller that catches the error would commit without this block's work.
            outer._join_failed(Failure(nested))
            raise Refused(nested)
        if self._join:
            self._joined = outer
            outer._joined.add(self)
        return self._joined

    def _join_trace(self) -> None:
        """Must run in the program's own thread or task, which has the current span."""
        self._trace = Trace.current()
        self._request.details.traceparent = self._trace.traceparent if self._trace else ""

    def _enter(self, context: Context) -> Context:
        context._tasks.note_owner()
        context._uses.has_waiting_rule = self._has_waiting_rule
        self._context, self._token = context, active.set(context)
        return context

    def _leave(self, error: BaseException | None) -> Context | None:
        """Returns the transaction if it ends with this block."""
        joined, self._joined = self._joined, None
        context = joined or self._context
        assert context is not None
        if error is not None:
            context._join_failed(Failure.of("a block of the transaction", error))
        if joined is not None:
            joined._joined.discard(self)
            return None
        assert self._token is not None
        with contextlib.suppress(ValueError):
            # It was entered in another thread or task, as by a dependency of FastAPI.
            active.reset(self._token)
        context._tasks.note_owner()
        context._close()
        self._context = None
        return context

    @_exit.request()
    def _begin(self) -> Context:
        since = time.monotonic()
        if self._pactum._closed:
            raise Refused("the connection to the coordinators was closed")
        use_grpc(self._pactum)
        self._owner, id = self._pactum._coordinators.begin(self._request, self._timeout)
        context = Context(id, self._timeout)
        context._is_origin, context._since = True, since
        if participant := self._pactum._participant:
            participant.note_transaction(context)
        return context

    def _end(self, context: Context, error: BaseException | None) -> None:
        try:
            if self._trace is None:
                self._commit_or_abort(context, error)
            else:
                with self._trace.ending(str(uuid.UUID(bytes=context._id.gid)), error):
                    self._commit_or_abort(context, error)
        finally:
            if participant := self._pactum._participant:
                participant.forget_transaction(context)

    def _commit_or_abort(self, context: Context, error: BaseException | None) -> None:
        branches, may_miss, _ = context._branch_set()
        failure = context._objection()
        if may_miss and not branches:
            failure = failure or Failure("a call to a service was not answered")
        if error is not None:
            self._abort(context, error)
            context._can_retry = failure is not None and failure.is_conflict
            if context._broken is not None and hasattr(error, "add_note"):
                # The error of an HTTP client names only a status.
                with contextlib.suppress(AttributeError):  # The exception is frozen.
                    error.add_note(context._broken.problem)
            return
        if failure is not None:
            aborted = Aborted(f"the transaction was aborted: {failure.problem}", can_retry=failure.is_conflict)
            for work in list(context._work):
                work.fail(failure)
            self._abort(context, aborted)
            context._can_retry = aborted.can_retry
            raise aborted
        try:
            self._ask_to_commit(context, branches)
        except Aborted as refusal:
            context._can_retry = refusal.can_retry
            raise
        except PactumError:
            raise
        except Exception as error:  # Raised by a signal handler, as Celery's time limit.
            raise OutcomeUnknown(context.id, f"the commit was interrupted by {error!r}") from error
        except BaseException:
            log.error("it is not known whether transaction %s was committed: it was interrupted", context.id)
            raise

    def _ask_to_commit(self, context: Context, branches: Sequence[types.Branch]) -> None:
        request = t.CommitRequest(id=context._id, branches=branches, details=self._request.details)
        request.details.labels[ORDER_LABEL] = self._order
        request.timeout.FromMilliseconds(int(context.time_left * 1000))
        refusing: set[Target] = set()
        pause = 0.02
        problem = ""
        # Repeating is safe: a transaction starts once, and every coordinator answers with its outcome.
        for turn, target in enumerate(self._to_ask(context, refusing)):
            try:
                outcome = target.call("Commit", request, t.CommitResponse, timeout=_ANSWER_WAIT).outcome
            except CallFailed as error:
                problem = str(error)
                if (error.final or isinstance(error, LogDown)) and turn == 0:
                    self._abort(context, error)
                    raise Refused(f"the commit was refused: {problem}") from None
                if error.final or isinstance(error, LogDown):
                    refusing.add(target)
            else:
                if settle(outcome):
                    context._unfinished = tuple(branch.resource for branch in outcome.unfinished)
                    for resource in context._unfinished:
                        log.warning("transaction %s has committed, but its branch in %s is late", context.id, resource)
                    return
                problem = types.OutcomeState.Name(outcome.state)
                if outcome.state == types.OUTCOME_STATE_FORGOTTEN:
                    problem += (
                        ": it is too old for the log, or the log was restored or is another one. With an idempotency "
                        "key, run it again. Otherwise look at its rows"
                    )
                    break
                if branches and (outage := stalled_by([target], context._id.gid)):
                    raise OutcomeUnknown(context.id, outage)
            if not branches:
                # Only its owner knows whether a branch is missing. Without one named, nothing is ever prepared.
                raise Aborted(f"the transaction's coordinator was lost: {problem}", can_retry=True)
            time.sleep(jitter(pause))
            pause = min(0.5, pause * 2)
        raise OutcomeUnknown(context.id, problem)

    def _to_ask(self, context: Context, refusing: set[Target]) -> Iterator[Target]:
        """The coordinators, round after round. The last round is completed, since any of them may know the outcome."""
        until = time.monotonic() + context.time_left + _GRACE
        while True:
            known = dict.fromkeys([self._owner, *self._pactum.targets()])
            targets = [target for target in known if target not in refusing]
            yield from targets
            if not targets or time.monotonic() > until:
                return

    def _abort(self, context: Context, error: BaseException) -> None:
        """Tells the owner. If that fails, the transaction aborts at its deadline."""
        branches = context._branch_set()[0]
        # The error's own words may quote the application's values.
        sqlstate = getattr(error, "sqlstate", None)
        message = short(type(error).__name__ + (f" (SQLSTATE {sqlstate})" if sqlstate else ""))
        request = t.AbortRequest(id=context._id, branches=branches[:BRANCHES_MAX], message=message)
        outcome = types.Outcome()
        try:
            outcome = self._owner.call("Abort", request, t.AbortResponse, timeout=_ABORT_WAIT).outcome
        except CallFailed as failed:
            log.warning("transaction %s aborts only at its deadline: %s", context.id, failed)
        if is_outage(outcome.reason) and isinstance(error, psycopg.errors.QueryCanceled | Aborted):
            # The coordinator has aborted first, and the work has only seen that it was stopped.
            name_outage(error, outcome.reason.message)
        for participant in {work.database._participant for work in list(context._work)}:
            if participant is not None:
                participant.abandon(context._id, branches)
        for work in list(context._work):
            report_urgent_failure(self._owner, work.database)
        _refuse_heuristic(outcome)


def _refuse_heuristic(outcome: types.Outcome) -> None:
    """Raises if a branch has ended against the decision."""
    if is_lone_commit(outcome.reason):
        raise HeuristicOutcome(outcome.reason.message)
    if outcome.heuristic != types.BRANCH_OUTCOME_UNSPECIFIED:
        how = types.BranchOutcome.Name(outcome.heuristic)
        if outcome.heuristic == types.BRANCH_OUTCOME_HEURISTIC_HAZARD:
            raise HeuristicOutcome(
                "it is not known how a part of the transaction ended, as after a failover of its database. The "
                f"databases usually agree: do not run the work again before an operator has compared them: {how}"
            )
        raise HeuristicOutcome(f"a part of the transaction was ended by hand, against the decision: {how}")


def settle(outcome: types.Outcome) -> bool:
    """Whether a commit has succeeded. Raises if it never will, and returns false if it is undecided."""
    _refuse_heuristic(outcome)
    if outcome.state == types.OUTCOME_STATE_ABORTED:
        again = outcome.reason.kind in (types.ABORT_KIND_LOCK_TIMEOUT, types.ABORT_KIND_OWNER_ENDED)
        raise Aborted(f"the transaction was aborted: {outcome.reason.message}", can_retry=again)
    return outcome.state == types.OUTCOME_STATE_COMMITTED


_default: Pactum | None = None
_participants: WeakSet[Participant] = WeakSet()


def connect(
    *addresses: str,
    databases: Sequence[Postgres | Store[Any]] = (),
    tls: Tls | None = None,
    token_file: str | Path | None = None,
    strict: bool = True,
    commit_order: CommitOrder = _DEFAULT_ORDER,
) -> Pactum:
    """Connects this process to the coordinators, for :func:`transaction` and :meth:`Postgres.begin`.

    Call it once, at the start of the process. If a server starts its workers by forking, call it in each worker,
    and not before the fork.

    ``addresses`` look like ``http://127.0.0.1:7600``, or ``https://…`` with TLS. ``databases`` are those of this
    service that take part, including each :class:`Store`. ``token_file`` has a token, and is read again for each call.

    A database that is down takes part once it is back. If all are down, or one refuses the login, this raises.

    ``commit_order`` is the default for :func:`transaction`. ``strict`` can only be true: the SDK always refuses what
    would differ from nested local transactions, such as work in one database that is split between two processes.
    """
    global _default
    _default = Pactum(
        addresses, databases=databases, tls=tls, token_file=token_file, strict=strict, commit_order=commit_order
    )
    return _default


def transaction(
    name: str = "",
    *,
    timeout: float = 30.0,
    labels: Mapping[str, str] | None = None,
    join: bool | None = None,
    commit_order: CommitOrder | None = None,
    waiting_rule: bool = True,
    separate_branches: bool = False,
) -> Transaction:
    """Begins a transaction, for use with ``with`` or ``async with``.

    It commits when the block ends, in all databases or in none. If the block raises, it aborts, and the exception goes
    on. It also aborts if it is undecided after ``timeout`` seconds. ``name`` and ``labels`` are shown to operators.
    The default name is that of the calling function.

    Within another transaction, ``join=True`` makes the block a part of that one: it commits with it, and an exception
    aborts all of it. With ``join=False`` it commits or aborts alone. Without ``join`` it is refused.

    Databases commit in the reverse order of their first ``begin``. Each waits until the one before it has committed.
    With the ``commit_order`` "bounded" it waits up to 4 s, and with "none" not at all. With both, a program that does
    not catch up can lose updates.

    With ``waiting_rule=False``, its statements do not catch up when they turn to another database. A lock or a row in
    one database then says nothing about the others.

    With ``separate_branches=True``, the services that it calls may have several local transactions in one database.
    These do not see each other's changes, so the transaction otherwise aborts at the second one.

    Raises at the end of the block: :class:`Aborted`, :class:`OutcomeUnknown`, :class:`Refused`, and
    :class:`HeuristicOutcome`. Without an exception it is committed, durably.
    """
    return _connected().transaction(
        name,
        timeout=timeout,
        labels=labels,
        join=join,
        commit_order=commit_order,
        waiting_rule=waiting_rule,
        separate_branches=separate_branches,
    )


def snapshot(*databases: Postgres) -> Snapshot:
    """Reads several databases at one moment, for use with ``with`` or ``async with``.

    The block gets a tuple with a connection of psycopg for each database, in a read-only transaction. Each transaction
    of Pactum is in all of them or in none, and those that had committed before are in all.

    Raises :class:`NoSnapshot` at the start of the block.
    """
    return _connected().snapshot(*databases)


def _connected() -> Pactum:
    if _default is None:
        ensure_not_forked()
        raise Refused("call pactum.connect first, in each process")
    return _default


def _forked() -> None:
    # The threads and connections of the parent do not work here.
    global _default
    for participant in _participants:
        for database in participant.databases.values():
            database.forget()
    _participants.clear()
    _exit.forked()
    _default = None


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=wait_until_grpc_has_stopped, after_in_child=_forked)

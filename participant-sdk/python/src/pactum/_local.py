"""The local transaction that one global transaction has in one database, until the coordinator asks for the vote.

All blocks of `begin()` in this process share it, so that each sees what the earlier ones wrote. They take turns.
"""

from __future__ import annotations

import threading
import time
from concurrent.futures import Future
from dataclasses import replace
from typing import TYPE_CHECKING

import psycopg
from psycopg.pq import TransactionStatus

from ._availability import name_outage
from ._catch_up import CatchUp
from ._context import Context
from ._exchange import row_of
from ._failure import Failure, is_conflict
from ._guard import ADVICE, Guard
from ._limit import alarms
from ._log import log
from ._session import Found, Session, milliseconds
from ._threads import Threads, result_of
from ._traces import Trace
from ._turn import Turn
from ._uses import Uses
from ._work import Work
from .errors import PactumError
from .v1.types_pb2 import Evidence

if TYPE_CHECKING:
    from ._postgres import Postgres


#: How long after the deadline the server ends an abandoned session. This leaves time for an Abort on its way.
_GRACE = 5

_IDLE_LIMIT = "idle_in_transaction_session_timeout"


class LocalWork(Work[Session]):
    """The methods that use the connection block."""

    database: Postgres

    def __init__(self, database: Postgres, context: Context, threads: Threads) -> None:
        super().__init__(database, context)
        self._threads = threads
        #: When the last tenth of the transaction's time begins.
        self._near_deadline = context._since + 0.9 * context._timeout
        #: Messages that the work writes to the outbox carry this trace.
        self._trace = Trace.current()
        #: The uses of the latest block's context. They count if the service keeps the connection after that block.
        self._latest_uses = context._uses
        #: Taken while failed work is rolled back.
        self._rolling_back = threading.Lock()
        self._inside: set[Turn] = set()
        self._waiting: list[Turn] = []
        #: Whether a statement was cancelled. The cancellation may still be on its way.
        self._cancelled = False
        #: Whether it was stopped from outside while the service's code ran on, which may still use the connection.
        self._interrupted = False
        #: psycopg warns if an object is deleted while its connection is open.
        self._replaced: list[Session] = []
        self.session: Session | None = None

    @property
    def answer_wait(self) -> float:
        """A statement is cancelled at the deadline, so a longer silence means a dead connection."""
        return self.time_left + _GRACE

    @property
    def has_timed_out(self) -> bool:
        """Whether the deadline has ended the work.

        The coordinator began to count before this process did, so its Abort can arrive while there is time left here.
        An Abort gives no reason.
        """
        return not self.time_left or (self._cancelled and time.monotonic() >= self._near_deadline)

    # ---- for blocks ----------------------------------------------------------------------------

    def ask(self, turn: Turn, context: Context) -> None:
        """Adds a block to the queue. It must call `leave` later."""
        with self._lock:
            self._note_user(context)
            self._latest_uses = context._uses
            # A block that stops its event loop goes first, since those ahead of it may need that loop.
            self._waiting.insert(0 if turn.stops_loop else len(self._waiting), turn)
            self._admit()
            if turn in self._waiting:
                turn.come = Future()
                turn.come.set_running_or_notify_cancel()

    def _admit(self) -> None:
        for turn in list(self._waiting):
            if self.failure is None and self._inside <= turn.around:
                self._inside.add(turn)
            elif self.failure is None:
                continue
            self._waiting.remove(turn)
            if turn.come is not None:
                turn.come.set_result(None)

    def ahead_of(self, turn: Turn) -> set[Turn]:
        """The blocks that have the connection for which this one waits."""
        with self._lock:
            return self._inside - turn.around if turn in self._waiting else set()

    def note_statement(self) -> None:
        """Raises if the service must not run a statement now."""
        for turn in list(self._inside):
            if (context := turn.context) is not None:
                context._note_statement(self.database.name)
        self.ensure_open()

    def _current_uses(self) -> list[Uses]:
        if not (turns := list(self._inside)):
            return [self._latest_uses]
        return [context._uses for turn in turns if turn.catches_up and (context := turn.context) is not None]

    def note_use(self) -> None:
        """Notes that the service may see rows or get locks in this database now."""
        for uses in self._current_uses():
            uses.note_database(self.database.name)

    def must_wait(self) -> bool:
        """Whether the transaction has turned to this database since it last caught up here."""
        return any(uses.since_caught_up(self.database.name) is not None for uses in self._current_uses())

    async def catch_up(self, *, in_loop: bool) -> None:
        """Follows the waiting rule before a statement. For threads it blocks."""
        for uses in self._current_uses():
            # What another task uses during the wait counts for the next statement.
            moment = uses.moment
            if self.failure is not None or (used := uses.since_caught_up(self.database.name)) is None:
                continue

            try:
                await CatchUp(self.database, used, self, in_loop=in_loop).wait()
            except BaseException as error:
                # The service may catch the error, and go on without its statement.
                self.fail(error)
                raise
            uses.note_caught_up(self.database.name, moment)

            # An Abort during the wait has found no statement to cancel, so the statement must not start now.
            self.ensure_open()

    async def close_streams(self) -> None:
        """Ends the row streams that the outermost block has left open."""
        if len(self._inside) == 1 and self.session is not None and self.session.guard is not None:
            await self.session.guard.close_streams()

    async def begin(self, session: Session, patience: float | None) -> None:
        """Begins the local transaction. With `patience`, a connection that is dead or not at the primary is closed."""
        try:
            self.ensure_open()
            use = session.use = self.database._availability.use(session.connection)
            if session.pooled:
                await session.refuse_stray_work(patience or self.answer_wait)
                own = self.database.own
                if parameters := own.note_pool(session.connection):
                    checking = self._threads.submit(own.check_pool, parameters)
                    if session.loop is not None:
                        await result_of(checking)
                    checking.result()
            else:
                self.database.own.note_host(session.connection)
            idle = self.time_left + _GRACE
            settings: dict[str, object] = {"pactum.branch": self.name, _IDLE_LIMIT: milliseconds(idle)}
            if self._trace is not None:
                settings["pactum.traceparent"] = self._trace.traceparent
            # In a transaction that the pool has begun, the look at the session takes the snapshot.
            has_snapshot = session.connection.pgconn.transaction_status != TransactionStatus.IDLE
            found = await self._begin_with(session, settings, has_snapshot, patience or self.answer_wait)
            use.waiter = found.process, self.stop
            survey = self.database.own.survey
            if patience and (not found.takes_writes or survey.is_former(found.place)):
                return session.release(close=True)
            survey.refuse_former(found.place)
            if 0 < found.idle_limit < idle:
                usual = {_IDLE_LIMIT: milliseconds(found.idle_limit)}
                shorten = self.database.own.statistics.set_local(usual, has_snapshot=has_snapshot)
                await session.send(shorten, self.answer_wait)
        except BaseException as error:
            session.release(close=True)
            if session.use is not None and isinstance(error, psycopg.Error):
                session.use.explain(error)
            if patience and isinstance(error, psycopg.OperationalError):
                return
            raise
        self._use(session)
        alarms.add(self, self.time_left, lambda: self._threads.submit(self.stop, "its deadline has passed"))

    async def _begin_with(self, session: Session, values: dict[str, object], has_snapshot: bool, wait: float) -> Found:
        statistics = self.database.own.statistics
        pauses = statistics.may_pause and not has_snapshot
        try:
            return await session.begin(self.name, statistics.set_local(values, has_snapshot=has_snapshot), wait)
        except psycopg.errors.InsufficientPrivilege:
            if not pauses:
                raise
        # The pool has another role than our own connections.
        statistics.refused()
        await session.send(f"ROLLBACK; SELECT {session.unmark()}", wait)
        return await session.begin(self.name, statistics.set_local(values, has_snapshot=False), wait)

    def replace(self, session: Session) -> None:
        """Goes on with another object for the same connection: one for threads instead of asyncio, or the reverse."""
        assert self.session is not None
        if self.session.pooled or len(self._inside) > 1:
            raise PactumError(
                f"the work in {self.database.name} cannot be continued here: use `with` for all its blocks, or "
                "`async with` in one event loop"
            )
        # The two objects would give the same names to prepared statements.
        session.connection.prepare_threshold = None
        session.take_over(self.session)
        self._replaced.append(self.session)
        self._use(session)

    def _use(self, session: Session) -> None:
        session.guard = Guard(session.for_blocks(), self)
        self.session = session

    def is_intact(self) -> bool:
        """Whether `check` needs no statement, because the guard has read all of the service's. Does not block."""
        session = self.session
        return (
            self.failure is None
            and session is not None
            and session.connection.pgconn.transaction_status == TransactionStatus.INTRANS
            and not session.connection.pgconn.pipeline_status
            and not session.connection.lock.locked()
            and session.guard is not None
            and session.guard.has_read_all
        )

    def check(self) -> None:
        """Checks that the local transaction is still the one that was begun, and that no statement failed."""
        self.ensure_open()
        assert self.session is not None
        # Otherwise the outer block does it.
        if len(self._inside) == 1:
            # A query would take the snapshot.
            (result,) = self.session.run("SHOW pactum.branch", self.answer_wait)
            if row_of(result) != [self.name]:
                self._interrupted = True
                raise PactumError(
                    f"the local transaction in {self.database.name} was ended inside the block, and what was committed "
                    f"there stays: {ADVICE}"
                )
        self.ensure_open()

    def leave(self, turn: Turn) -> None:
        """A block has ended, or waits no longer."""
        with self._lock:
            turn.end()
            self._inside.discard(turn)
            if turn in self._waiting:
                self._waiting.remove(turn)
            self._admit()
        self._release()

    def fail(self, cause: BaseException | Failure) -> None:
        """Makes sure that the work never commits. Does not block."""
        self._mark(cause if isinstance(cause, Failure) else self._explain(cause))
        if not self._inside:
            self._threads.submit(self._release)

    def name_outage(self, error: BaseException | None) -> None:
        """psycopg only says that the connection was closed, or that the statement was cancelled."""
        if isinstance(error, psycopg.errors.QueryCanceled) and self._cancelled and self.failure is not None:
            name_outage(error, self.failure.problem)
        elif isinstance(error, psycopg.OperationalError) and (session := self.session) and session.use:
            session.use.explain(error)

    def _explain(self, error: BaseException) -> Failure:
        """If the service has caught the error of a statement, that is the real cause."""
        session = self.session
        first = session.guard.error if session and session.guard else None
        if session and first and session.connection.pgconn.transaction_status == TransactionStatus.INERROR:
            return replace(Failure.of("its work", first), is_conflict=is_conflict(first) or is_conflict(error))
        return Failure.of("its work", error)

    def _mark(self, failure: Failure) -> Failure:
        with self._lock:
            self.failure = self.failure or failure
            self._admit()
            return self.failure

    def _release(self) -> None:
        """Rolls back failed work. A block keeps the connection until it ends."""
        with self._lock:
            if self.failure is None or self._inside or self.session is None:
                return
            session, self.session = self.session, None
            self._rolling_back.acquire(blocking=False)
        alarms.remove(self)
        if session.blocks_its_loop():
            self._threads.submit(self._roll_back, session)
        else:
            self._roll_back(session)

    def _roll_back(self, session: Session) -> None:
        # The server does not notice a closed connection while a statement runs, and would keep the locks.
        abandoned = session.connection.pgconn.transaction_status == TransactionStatus.ACTIVE
        try:
            if abandoned:
                self._cancel(session)
            session.release(close=abandoned or self._cancelled or self._interrupted)
        finally:
            self._rolling_back.release()

    def wait_for_rollback(self) -> None:
        """Waits for a rollback that another thread has begun."""
        if self._rolling_back.acquire(timeout=_GRACE):
            self._rolling_back.release()

    def _cancel(self, session: Session) -> None:
        if self.database._availability.outage:
            return  # The request to cancel would hang too.
        try:
            session.cancel()
        except psycopg.Error as error:
            log.debug("%s: could not stop its work: %s", self.name, error)

    # ---- for the participant -------------------------------------------------------------------

    def _take_if_done(self) -> Session | None:
        if self._inside:
            return None

        alarms.remove(self)
        session, self.session = self.session, None
        return session

    def prepare(self) -> Evidence | Failure:
        session = self.take()
        if isinstance(session, Failure):
            return session
        try:
            evidence = self.database.prepare(self.name, session, self.time_left, self.answer_wait)
        except BaseException:
            session.release(close=True)
            raise
        self.database._held.hold(self.name, session, self._threads)
        return evidence

    def stop(self, problem: str) -> Failure:
        """Makes sure that the work never commits, and ends its running statement. Returns why."""
        with self._lock:
            self._interrupted |= self.failure is None and any(not user._ended for user in self._living_users())
        failure = self._mark(Failure(problem))
        with self._lock:
            running = self.session if self._inside and not self._cancelled else None
            self._cancelled |= running is not None
        if running is not None:
            self._cancel(running)
        self._release()
        return failure

"""One block of `begin()`: a service's turn at the local transaction of a database."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait
from contextvars import ContextVar
from types import TracebackType
from typing import TYPE_CHECKING, Any, cast

import psycopg
from psycopg.pq import TransactionStatus

from ._borrow import borrow
from ._context import Context
from ._session import LoopSession, ThreadSession
from ._threads import complete, result_of
from ._turn import Turn
from .errors import Aborted, PactumError

if TYPE_CHECKING:
    from ._participant import Participant
    from ._postgres import Postgres

#: A wait for another block ends so long before the deadline, so that its error comes before the abort.
_BEFORE_DEADLINE = 0.1
#: How long the first connection of a pool may be silent before another one is tried, and each further one.
_FIRST_WAIT, _FURTHER_WAIT = 2.0, 0.5

#: The blocks that the current thread or task has begun, or inside which it was started.
_around: ContextVar[frozenset[Turn]] = ContextVar("pactum blocks", default=frozenset())


class BranchWork:
    """Made by :meth:`pactum.Postgres.begin`, for use with ``with`` or ``async with``."""

    _catches_up = True

    def __init__(self, database: Postgres, participant: Participant, context: Context) -> None:
        self.database, self.context = database, context
        self._participant = participant
        self._work = participant.work(database, context)
        self._turn: Turn | None = None
        #: The last step that was given to a thread.
        self._step: Future[Any] | None = None
        #: The exception of the block.
        self.failure: BaseException | None = None

    @property
    def name(self) -> str:
        """The name under which the work is prepared."""
        return self._work.name

    def __enter__(self) -> psycopg.Connection[Any]:
        turn = self._ask(blocks=True)
        work = self._work
        try:
            for come in self._waiting(turn):
                wait([come], self._patience())
            complete(self.database._availability.check(in_loop=False))
            self._enlist()
            for patience in self._attempts():
                connection, pool = complete(self._connect(in_loop=False))
                complete(work.begin(ThreadSession(connection, pool), patience))
            assert work.session is not None
            if work.session.loop is not None:
                work.replace(ThreadSession(psycopg.Connection(work.session.connection.pgconn), None))
            return cast("psycopg.Connection[Any]", self._connection())
        except BaseException as error:
            self._end(error)
            raise

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            if error is None:
                complete(self._work.close_streams())
        except BaseException as failure:
            self._end(failure)
            raise
        self._end(error, is_intact=error is None and self._work.is_intact())

    async def __aenter__(self) -> psycopg.AsyncConnection[Any]:
        turn = self._ask(blocks=False)
        work = self._work
        try:
            if self.context._blocks:
                # Its commit would block the event loop, which has to prepare this branch.
                raise PactumError("use `async with pactum.transaction()` for a branch with `async with`")
            for come in self._waiting(turn):
                # Not in a thread: the block that has the turn needs one to end.
                await asyncio.wait([asyncio.wrap_future(come)], timeout=self._patience())
            await self.database._availability.check(in_loop=True)
            if not self._enlist(may_block=False):
                await self._in_thread(self._enlist)
            for patience in self._attempts():
                connection, pool = await self._connect(in_loop=True)
                await work.begin(LoopSession(connection, pool), patience)
            assert work.session is not None
            if work.session.loop is not asyncio.get_running_loop():
                work.replace(LoopSession(psycopg.AsyncConnection(work.session.connection.pgconn), None))
            return cast("psycopg.AsyncConnection[Any]", self._connection())
        except BaseException as error:
            self._fail(error)
            if self._step is None:
                self._participant.threads.submit(self._end, error)
            else:
                # If the task was cancelled, a thread may still enlist the branch.
                self._step.add_done_callback(lambda _: self._participant.threads.submit(self._end, self.failure))
            raise

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            if error is None:
                await self._work.close_streams()
        except BaseException as failure:
            self._fail(failure)
            self._participant.threads.submit(self._end, failure)
            raise
        if error is not None:
            self._fail(error)
        elif self._work.is_intact():
            return self._end(None, is_intact=True)
        try:
            await self._in_thread(self._end, error)
        except BaseException as failure:
            self._fail(failure)
            # That the connection to the coordinators was closed must not hide the exception of the block.
            if error is None or not isinstance(failure, PactumError):
                raise

    async def _in_thread(self, step: Callable[..., object], *args: Any) -> None:
        self._step = self._participant.threads.submit(step, *args)
        await result_of(self._step)

    def _ask(self, *, blocks: bool) -> Turn:
        """Joins the queue for the connection."""
        if self._turn is not None:
            error = PactumError("this branch was begun before: call begin() for each block")
            self._fail(error)
            raise error
        self.context._enter(self, self._work)
        around = frozenset(turn for turn in _around.get() if not turn.is_over)
        self._turn = Turn(around, self._work, self.context, blocks=blocks)
        self._turn.catches_up = self._catches_up
        _around.set(around | {self._turn})
        self._work.ask(self._turn, self.context)
        return self._turn

    def _waiting(self, turn: Turn) -> Iterator[Future[None]]:
        """Yields what to wait for until the deadline, if another block has the connection."""
        if turn.come is None:
            return
        held = f"another block of this transaction has the connection of {self.database.name}"
        if why := turn.waits_for_itself():
            raise Aborted(f"{held}, and {why}")
        yield turn.come
        if not turn.come.done():
            raise Aborted(f"{held} at the deadline. If it waits for this one, end it first, or pass its connection on")

    def _patience(self) -> float:
        return max(0.0, self._work.time_left - _BEFORE_DEADLINE)

    def _enlist(self, *, may_block: bool = True) -> bool:
        """Returns false if it would have to block."""
        work, context = self._work, self.context
        work.ensure_open()
        return work in context._enlisted_work or self._participant.enlist(work, context, may_block=may_block)

    def _attempts(self) -> Iterator[float | None]:
        """Yields a time limit for each connection to try. All idle ones of a pool may be dead, or lead to a standby."""
        for attempt in range(getattr(self.database._pool, "max_size", 0)):
            if self._work.session is None and self._work.time_left:
                yield _FURTHER_WAIT if attempt else _FIRST_WAIT
        if self._work.session is None:
            yield None

    async def _connect(self, *, in_loop: bool) -> tuple[Any, Any]:
        """Returns a connection, and its pool if it has one. For threads it blocks."""
        database = self.database
        pool: Any = database._pool
        if database._pool_begins:
            try:
                await self._work.catch_up(in_loop=in_loop)
            except Aborted:
                # The wait may lack a changed password, which only a connection of the pool can tell.
                database._pool_begins = False
                raise
            return await borrow(database, pool, in_loop=in_loop), pool

        connection = await borrow(database, pool, in_loop=in_loop)
        if pool is None or connection.pgconn.transaction_status == TransactionStatus.IDLE or not self._work.must_wait():
            return connection, pool

        # This connection has its snapshot already, so the wait would come too late.
        database._pool_begins = True
        database.own.note_pool(connection)
        (LoopSession if in_loop else ThreadSession)(connection, pool).release(close=True)
        return await self._connect(in_loop=in_loop)

    def _connection(self) -> object:
        work = self._work
        work.ensure_open()
        assert work.session is not None
        return work.session.for_blocks()

    def _end(self, error: BaseException | None, *, is_intact: bool = False) -> None:
        assert self._turn is not None
        try:
            if error is not None:
                self._fail(error)
            elif not is_intact:
                self._work.check()
        except BaseException as failure:
            self._fail(failure)
            raise
        finally:
            self._work.leave(self._turn)
            self.context._open.discard(self)

    def _fail(self, error: BaseException) -> None:
        """Makes the whole transaction abort. Does not block."""
        if self.failure is not None:
            return
        self.failure = error
        self._work.name_outage(error)
        self._work.fail(error)
        failure = self._work.failure
        assert failure is not None
        if isinstance(error, psycopg.Error) and failure.details != str(error) and hasattr(error, "add_note"):
            # psycopg only says that the statement was cancelled, or that an earlier one has failed.
            error.add_note(failure.within(self.database.name).problem)
        self.context._fail(failure.within(self.database.name))

"""A connection of psycopg on which a branch works, from a thread or from asyncio.

A participant works in threads. If the connection belongs to an event loop, its statements are sent to that loop.
The coroutines of a session run in its loop. Without one they block, and `complete` runs them.
"""

from __future__ import annotations

import asyncio
import copy
from abc import ABC, abstractmethod
from collections.abc import Coroutine
from concurrent.futures import CancelledError, Future
from concurrent.futures import TimeoutError as FutureTimeout
from typing import TYPE_CHECKING, Any, LiteralString, NamedTuple, Protocol

import psycopg
from psycopg import pq, sql
from psycopg.pq import TransactionStatus

from ._availability import Use
from ._control import PLACE
from ._exchange import Results, exchange, exchange_async, row_of
from ._exit import has_ended
from ._guard import Guard
from ._limit import limited
from ._log import log

if TYPE_CHECKING:
    Query = LiteralString | sql.Composed
    Connection = psycopg.Connection[Any] | psycopg.AsyncConnection[Any]


Row = tuple[Any, ...]

_STOPPED = (
    "the event loop of its connection has stopped. If each request has a loop of its own, as in Flask, use `with` "
    "instead of `async with`"
)

#: An attribute of the connections that a branch has given back to their pool.
_RETURNED = "_pactum_returned"

_HAS_WRITTEN: LiteralString = "SELECT pg_current_xact_id_if_assigned() IS NOT NULL"

#: How long a rollback may take before the connection is closed instead.
_ROLLBACK_WAIT = 5.0

#: The columns of `Found`.
_LOOK: LiteralString = (
    "SELECT NOT (pg_is_in_recovery() OR current_setting('default_transaction_read_only')::bool), "
    "extract(epoch FROM current_setting('idle_in_transaction_session_timeout')::interval)::float8, "
    f"{PLACE}, pg_backend_pid()"
)

#: The upper 16 bits of the first advisory lock that names a session. docs/reference/protocol.md has the format.
_MARK_TAG = 0x7050


def milliseconds(seconds: float) -> int:
    """The value of a time limit, for which 0 would mean none."""
    return max(1, round(seconds * 1000))


def _for_marks(function: str, name: str) -> str:
    """An expression that calls `function` for each lock that names the session of this branch."""
    digits = "".join(name.rsplit(":", 2)[1:])
    keys = [(_MARK_TAG + place) << 48 | int(digits[place * 12 :][:12], 16) for place in range(4)]
    return "concat(" + ", ".join(f"pg_catalog.{function}({key})" for key in keys) + ")"


class Pool(Protocol):
    """A ``psycopg_pool.ConnectionPool``, or another pool with these methods."""

    def getconn(self) -> psycopg.Connection[Any]: ...

    def putconn(self, conn: psycopg.Connection[Any]) -> None: ...


class AsyncPool(Protocol):
    """A ``psycopg_pool.AsyncConnectionPool``, or another pool with these methods."""

    async def getconn(self) -> psycopg.AsyncConnection[Any]: ...

    async def putconn(self, conn: psycopg.AsyncConnection[Any]) -> None: ...


class Found(NamedTuple):
    """A session before its branch."""

    takes_writes: bool
    #: Its limit for idle transactions in seconds, or 0.
    idle_limit: float
    place: str
    process: int


class Session(ABC):
    """What a branch needs of its connection. The plain methods block, so an event loop must not call them."""

    connection: Connection
    #: The event loop that the connection belongs to.
    loop: asyncio.AbstractEventLoop | None = None
    #: What the blocks get in its place, if that is another object.
    _stand_in: Connection | None = None
    guard: Guard | None = None
    use: Use | None = None
    _found: Found | None = None
    _name = ""
    #: Whether its branch is prepared or committed, and `unmark` has run.
    has_ended = False

    def __init__(self, *, pooled: bool) -> None:
        self.pooled = pooled

    def for_blocks(self) -> Connection:
        """The connection as the service gets it. This method does not block.

        With autocommit, a statement that comes after the transaction would commit at once. So the service gets a second
        object for the same connection, which is closed when the first goes back to its pool.
        """
        if self._stand_in is None and self.pooled and self.connection.autocommit:
            self._stand_in = copy.copy(self.connection)
        return self._stand_in or self.connection

    async def refuse_stray_work(self, seconds: float) -> None:
        """Raises if the connection of an earlier branch was used after it went back to its pool."""
        status = self.connection.pgconn.transaction_status
        if status == TransactionStatus.IDLE or _RETURNED not in vars(self.connection):
            return
        if status != TransactionStatus.INTRANS or row_of((await self.send(_HAS_WRITTEN, seconds))[0]) == ["t"]:
            problem = "a connection was used after its transaction had ended, and that work is rolled back"
            log.error("%s: do not use it after its block", problem)
            raise psycopg.OperationalError(problem)

    def blocks_its_loop(self) -> bool:
        """Whether this thread runs the connection's event loop. This method does not block."""
        try:
            return asyncio.get_running_loop() is self.loop
        except RuntimeError:
            return False

    async def begin(self, name: str, then: str, seconds: float) -> Found:
        """Looks at the session, gives it the branch's name, begins a transaction, and runs `then` in it."""
        between = "; "  # The pool has begun it.
        if self.connection.pgconn.transaction_status == TransactionStatus.IDLE:
            # No query runs in the new transaction, so that the service can still choose its isolation level.
            between = "; BEGIN; COMMIT; " + _begin_statement(self.connection)
        self._name = name
        results = await self.send(f"{_LOOK}, {_for_marks('pg_advisory_lock_shared', name)}{between}{then}", seconds)
        writes, idle_limit, place, process, _ = row_of(results[0])
        self._found = Found(writes == "t", float(idle_limit), place, int(process))
        return self._found

    @property
    def place(self) -> str:
        """Which database it leads to."""
        assert self._found is not None
        return self._found.place

    def reported(self, setting: bytes) -> str:
        """A setting that the server reports whenever it changes. This method does not block."""
        value = self.connection.pgconn.parameter_status(setting) or b""
        return value.decode("ascii" if value.isascii() else self.connection.info.encoding)

    def take_over(self, other: Session) -> None:
        """Continues the work of another object for the same connection."""
        self._found, self._name, self.use = other._found, other._name, other.use

    def unmark(self) -> str:
        """An expression that takes the branch's name from the session."""
        return _for_marks("pg_advisory_unlock_shared", self._name)

    def withdraw(self) -> None:
        """Takes the connection from the service. This method does not block."""
        if self._stand_in is not None:
            self._stand_in.pgconn = _closed()

    def release(self, *, close: bool = False) -> None:
        """Rolls back what is open, and returns the connection to its pool.

        With `close`, its event loop may call this.
        """
        self.withdraw()
        if self.guard is not None:
            self.guard.remove()
        try:
            close = close or not self._reset()
        except psycopg.Error:
            close = True
        if self.use is not None and not self.use.end():
            close = True
        if close or not self.pooled:
            self._close()
        vars(self.connection)[_RETURNED] = True
        try:
            self._put_back()
        except Exception as error:
            self._not_put_back(error)

    def _not_put_back(self, error: Exception) -> None:
        log.warning("a connection could not be returned to its pool: %s", error)
        self._close()

    def _reset(self) -> bool:
        """Returns whether the connection can be used again."""
        # In any other state, a statement still runs, or the program has ended the transaction or gone on after it.
        status = self.connection.pgconn.transaction_status
        usual = [TransactionStatus.IDLE] if self.has_ended else [TransactionStatus.INTRANS, TransactionStatus.INERROR]
        if self._found is None or status not in usual:
            return False
        if not self.has_ended:
            self.run(f"ROLLBACK AND CHAIN; SELECT {self.unmark()}", _ROLLBACK_WAIT)
            # psycopg must see a rollback, to forget its prepared statements.
            with limited(self.connection, _ROLLBACK_WAIT):
                self._roll_back()
        # After a switchover a new connection leads to the new primary.
        return self._found.takes_writes

    def _close(self) -> None:
        self.connection.pgconn.finish()  # With some pools, close() returns it, and it stays open.

    @abstractmethod
    def cancel(self) -> None:
        """Cancels the running statement."""

    @abstractmethod
    def run(self, query: str, seconds: float) -> Results:
        """Runs statements in one message, and returns the result of each."""

    @abstractmethod
    async def send(self, query: str, seconds: float) -> Results:
        """The same as `run`."""

    @abstractmethod
    def _roll_back(self) -> None: ...

    @abstractmethod
    def _put_back(self) -> None: ...


def _closed() -> pq.abc.PGconn:
    """A closed connection of libpq. Its address is malformed, so nothing is contacted."""
    closed = pq.PGconn.connect_start(b"closed")
    closed.finish()
    return closed


def _begin_statement(connection: Connection) -> str:
    """psycopg uses these properties only in transactions that it begins."""
    level = connection.isolation_level
    return (
        "BEGIN"
        + ("" if level is None else " ISOLATION LEVEL " + level.name.replace("_", " "))
        + {None: "", True: " READ ONLY", False: " READ WRITE"}[connection.read_only]
        + {None: "; ", True: " DEFERRABLE; ", False: " NOT DEFERRABLE; "}[connection.deferrable]
    )


class ThreadSession(Session):
    """A connection for threads."""

    connection: psycopg.Connection[Any]

    def __init__(self, connection: psycopg.Connection[Any], pool: Pool | None) -> None:
        super().__init__(pooled=pool is not None)
        self.connection, self._pool = connection, pool

    def cancel(self) -> None:
        self.connection.cancel_safe(timeout=5)

    def run(self, query: str, seconds: float) -> Results:
        with self.connection.lock:
            return exchange(self.connection, query, seconds)

    async def send(self, query: str, seconds: float) -> Results:
        return self.run(query, seconds)

    def _roll_back(self) -> None:
        self.connection.rollback()

    def _put_back(self) -> None:
        if self._pool is not None:
            self._pool.putconn(self.connection)


class LoopSession(Session):
    """A connection for asyncio. Its plain methods are for other threads, while its event loop runs."""

    connection: psycopg.AsyncConnection[Any]
    loop: asyncio.AbstractEventLoop

    def __init__(self, connection: psycopg.AsyncConnection[Any], pool: AsyncPool | None) -> None:
        super().__init__(pooled=pool is not None)
        self.connection, self._pool, self.loop = connection, pool, asyncio.get_running_loop()

    def _start[T](self, work: Coroutine[Any, Any, T]) -> Future[T]:
        """Runs it in the event loop, if that still runs."""
        if not self.loop.is_running():
            work.close()
            raise psycopg.OperationalError(_STOPPED)
        return asyncio.run_coroutine_threadsafe(work, self.loop)

    def _is_left_behind(self) -> bool:
        """Whether the program has ended with its event loop, so that no task can use the connection any more."""
        return has_ended() and not self.loop.is_running()

    def _wait[T](self, work: Coroutine[Any, Any, T]) -> T:
        if self.blocks_its_loop():
            work.close()
            raise psycopg.OperationalError("an event loop cannot wait for itself")
        future = self._start(work)
        while True:
            try:
                future.exception(1)
            except FutureTimeout, CancelledError:
                if future.cancelled() or not self.loop.is_running():
                    future.cancel()
                    raise psycopg.OperationalError(_STOPPED) from None
            else:
                return future.result()

    def cancel(self) -> None:
        self._wait(self.connection.cancel_safe(timeout=5))

    def run(self, query: str, seconds: float) -> Results:
        if self._is_left_behind():
            return exchange(self.connection, query, seconds)
        return self._wait(self.send(query, seconds))

    async def send(self, query: str, seconds: float) -> Results:
        async with self.connection.lock:
            return await exchange_async(self.connection, query, seconds)

    def _roll_back(self) -> None:
        self._wait(self.connection.rollback())

    def _close(self) -> None:
        async def close() -> None:
            self.connection.pgconn.finish()

        try:
            self._wait(close())  # A task of the loop may be using it.
        except psycopg.OperationalError:
            self.connection.pgconn.finish()

    def _put_back(self) -> None:
        async def put_back(pool: AsyncPool) -> None:
            try:
                await pool.putconn(self.connection)
            except Exception as error:
                self._not_put_back(error)

        if self._pool is not None and not self._is_left_behind():
            self._start(put_back(self._pool))

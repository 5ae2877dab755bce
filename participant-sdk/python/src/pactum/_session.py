"""A connection of psycopg on which a branch works, from a thread or from asyncio.

A participant works in threads. If the connection belongs to an event loop, its statements are sent to that loop.
"""

from __future__ import annotations

import asyncio
import copy
import logging
from abc import ABC, abstractmethod
from collections.abc import Coroutine
from concurrent.futures import CancelledError, wait
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

import psycopg
from psycopg import pq, sql
from psycopg.pq import TransactionStatus
from psycopg.rows import tuple_row

from ._guard import Guard
from ._limit import limited

if TYPE_CHECKING:
    from typing_extensions import LiteralString

    Query = LiteralString | sql.Composed
    Connection = psycopg.Connection[Any] | psycopg.AsyncConnection[Any]

log = logging.getLogger("pactum")

Row = tuple[Any, ...]
T = TypeVar("T")

_STOPPED = (
    "the event loop of its connection has stopped. If each request has a loop of its own, as in Flask, use `with` "
    "instead of `async with`"
)

#: An attribute of the connections that a branch has given back to their pool.
_RETURNED = "_pactum_returned"

_HAS_WRITTEN: LiteralString = "SELECT pg_current_xact_id_if_assigned() IS NOT NULL"

#: How long a rollback may take before the connection is closed instead.
_ROLLBACK_WAIT = 5.0

#: The settings that change what statements mean or may do. A `SET` without `LOCAL` remains after PREPARE TRANSACTION,
#: whatever is decided later. So a connection on which they have changed does not go back to its pool.
_SETTINGS: LiteralString = (
    "md5(concat_ws(chr(10), current_setting('search_path'), current_setting('role'), "
    "current_setting('session_authorization'), current_setting('row_security'), "
    "current_setting('session_replication_role'), current_setting('TimeZone'), current_setting('DateStyle'), "
    "current_setting('IntervalStyle'), current_setting('default_transaction_isolation'), "
    "current_setting('default_transaction_read_only'), current_setting('synchronous_commit'), "
    "current_setting('statement_timeout'), current_setting('lock_timeout')))"
)

#: The columns of `Found`.
_LOOK: LiteralString = (
    "SELECT NOT (pg_is_in_recovery() OR current_setting('default_transaction_read_only')::bool), "
    "extract(epoch FROM current_setting('lock_timeout')::interval)::float8, "
    "extract(epoch FROM current_setting('statement_timeout')::interval)::float8, " + _SETTINGS
)


class Pool(Protocol):
    """A ``psycopg_pool.ConnectionPool``, or another pool with these methods."""

    def getconn(self) -> psycopg.Connection[Any]: ...

    def putconn(self, conn: psycopg.Connection[Any]) -> None: ...


class AsyncPool(Protocol):
    """A ``psycopg_pool.AsyncConnectionPool``, or another pool with these methods."""

    async def getconn(self) -> psycopg.AsyncConnection[Any]: ...

    async def putconn(self, conn: psycopg.AsyncConnection[Any]) -> None: ...


@dataclass(frozen=True)
class Found:
    """A session before its branch."""

    takes_writes: bool
    #: In seconds; 0 for no limit.
    lock_timeout: float
    statement_timeout: float
    settings: str


class Session(ABC):
    """What a branch needs of its connection. All methods block, so an event loop must not call them."""

    connection: Connection
    #: The event loop that the connection belongs to.
    loop: asyncio.AbstractEventLoop | None = None
    #: What the blocks get in its place, if that is another object.
    _stand_in: Connection | None = None
    guard: Guard | None = None
    _found: Found | None = None
    #: Whether the session is as it was before its branch. `None` until that was asked.
    _unchanged: bool | None = None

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

    def refuse_stray_work(self, seconds: float) -> None:
        """Raises if the connection of an earlier branch was used after it went back to its pool."""
        status = self.connection.pgconn.transaction_status
        if status == TransactionStatus.IDLE or _RETURNED not in vars(self.connection):
            return
        if status != TransactionStatus.INTRANS or self.run(_HAS_WRITTEN, seconds)[1] == (True,):
            problem = "a connection was used after its transaction had ended, and that work is rolled back"
            log.error("%s: do not use it after its block", problem)
            raise psycopg.OperationalError(problem)

    def blocks_its_loop(self) -> bool:
        """Whether this thread runs the connection's event loop. This method does not block."""
        try:
            return asyncio.get_running_loop() is self.loop
        except RuntimeError:
            return False

    def run(self, query: Query, seconds: float) -> tuple[str | None, Row | None]:
        """Runs statements. Returns the status of the first, and the first row of the last that has rows."""
        with limited(self.connection, seconds):
            return self._run(query)

    def begin(self, then: sql.Composed, seconds: float) -> Found:
        """Looks at the session, begins a transaction, and runs `then` in it."""
        connection = self.connection
        # No query runs in the new transaction, so that the service can still choose its isolation level.
        between: LiteralString = "; COMMIT AND CHAIN; "
        if connection.pgconn.transaction_status != TransactionStatus.IDLE:
            between = "; "  # The pool has begun it.
        elif connection.autocommit:
            between = "; BEGIN; COMMIT; " + _begin_statement(connection)
        _, row = self.run(sql.SQL(_LOOK + between) + then, seconds)
        assert row is not None
        self._found = Found(*row)
        return self._found

    def take_over(self, other: Session) -> None:
        """Continues the work of another object for the same connection."""
        self._found = other._found

    def leaving(self) -> sql.Composed:
        """An expression to run after the transaction. Pass its value to `left`."""
        assert self._found is not None
        return sql.SQL(_SETTINGS + " = {}").format(self._found.settings)

    def left(self, unchanged: bool) -> None:
        """Notes the value of `leaving`."""
        self._unchanged = unchanged

    def release(self, *, close: bool = False) -> None:
        """Rolls back what is open. Returns the connection to its pool, closed unless it is as it was before."""
        if self._stand_in is not None:
            self._stand_in.pgconn = _closed()
        if self.guard is not None:
            self.guard.remove()
        try:
            close = close or not self._reset()
        except psycopg.Error:
            close = True
        if close or not self.pooled:
            self._close()
        vars(self.connection)[_RETURNED] = True
        try:
            self._put_back()
        except Exception as error:
            log.warning("a connection could not be returned to its pool: %s", error)
            self._close()

    def _reset(self) -> bool:
        """Returns whether the connection can be used again."""
        if self._found is None or self.connection.pgconn.transaction_status == TransactionStatus.ACTIVE:
            return False
        if self._unchanged is None:
            with limited(self.connection, _ROLLBACK_WAIT):
                self._roll_back()
                end: LiteralString = "" if self.connection.autocommit else "; COMMIT"
                _, row = self._run(sql.SQL("SELECT {}" + end).format(self.leaving()))
            self._unchanged = row == (True,)
        # After a switchover a new connection leads to the new primary.
        return self._unchanged and self._found.takes_writes

    def _close(self) -> None:
        self.connection.pgconn.finish()  # With some pools, close() returns it, and it stays open.

    @abstractmethod
    def cancel(self) -> None:
        """Cancels the running statement."""

    @abstractmethod
    def _run(self, query: Query) -> tuple[str | None, Row | None]: ...

    @abstractmethod
    def _roll_back(self) -> None: ...

    @abstractmethod
    def _put_back(self) -> None: ...


def _closed() -> pq.abc.PGconn:
    """A closed connection of libpq. Its address is malformed, so nothing is contacted."""
    closed = pq.PGconn.connect_start(b"closed")
    closed.finish()
    return closed


def _begin_statement(connection: Connection) -> LiteralString:
    """psycopg uses these properties only in transactions that it begins."""
    levels: dict[psycopg.IsolationLevel | None, LiteralString] = {
        psycopg.IsolationLevel.READ_UNCOMMITTED: " ISOLATION LEVEL READ UNCOMMITTED",
        psycopg.IsolationLevel.READ_COMMITTED: " ISOLATION LEVEL READ COMMITTED",
        psycopg.IsolationLevel.REPEATABLE_READ: " ISOLATION LEVEL REPEATABLE READ",
        psycopg.IsolationLevel.SERIALIZABLE: " ISOLATION LEVEL SERIALIZABLE",
    }
    return "BEGIN" + levels.get(connection.isolation_level, "") + (" READ ONLY; " if connection.read_only else "; ")


class ThreadSession(Session):
    """A connection for threads."""

    connection: psycopg.Connection[Any]

    def __init__(self, connection: psycopg.Connection[Any], pool: Pool | None) -> None:
        super().__init__(pooled=pool is not None)
        self.connection, self._pool = connection, pool

    def cancel(self) -> None:
        self.connection.cancel_safe(timeout=5)

    def _run(self, query: Query) -> tuple[str | None, Row | None]:
        with psycopg.Cursor(self.connection, row_factory=tuple_row) as cursor:
            cursor.execute(query, prepare=False)  # Several statements in one cannot be prepared.
            status, row = cursor.statusmessage, None
            while True:
                row = cursor.fetchone() if cursor.description else row
                if not cursor.nextset():
                    return status, row

    def _roll_back(self) -> None:
        self.connection.rollback()

    def _put_back(self) -> None:
        if self._pool is not None:
            self._pool.putconn(self.connection)


class LoopSession(Session):
    """A connection for asyncio. Its methods are for other threads, while its event loop runs."""

    connection: psycopg.AsyncConnection[Any]
    loop: asyncio.AbstractEventLoop

    def __init__(self, connection: psycopg.AsyncConnection[Any], pool: AsyncPool | None) -> None:
        super().__init__(pooled=pool is not None)
        self.connection, self._pool, self.loop = connection, pool, asyncio.get_running_loop()

    def _wait(self, work: Coroutine[Any, Any, T]) -> T:
        """Runs it in the event loop, if that still runs."""
        if not self.loop.is_running():
            work.close()
            raise psycopg.OperationalError(_STOPPED)
        future = asyncio.run_coroutine_threadsafe(work, self.loop)
        while not wait([future], 1).done:
            if not self.loop.is_running():
                future.cancel()
                raise psycopg.OperationalError(_STOPPED)
        try:
            return future.result()
        except CancelledError:
            raise psycopg.OperationalError(_STOPPED) from None

    def cancel(self) -> None:
        self._wait(self.connection.cancel_safe(timeout=5))

    def _run(self, query: Query) -> tuple[str | None, Row | None]:
        return self._wait(self._run_in_loop(query))

    async def _run_in_loop(self, query: Query) -> tuple[str | None, Row | None]:
        async with psycopg.AsyncCursor(self.connection, row_factory=tuple_row) as cursor:
            await cursor.execute(query, prepare=False)
            status, row = cursor.statusmessage, None
            while True:
                row = await cursor.fetchone() if cursor.description else row
                if not cursor.nextset():
                    return status, row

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
        if self._pool is not None:
            self._wait(self._pool.putconn(self.connection))

"""One database's part of a snapshot. For threads its coroutines block, and `complete` runs them."""

from __future__ import annotations

import asyncio
import contextlib
import copy
import inspect
from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn

import psycopg
from psycopg.pq import PipelineStatus, TransactionStatus

from ._availability import Use
from ._borrow import borrow, is_of_psycopg
from ._control import ANSWER_WAIT, PLACE
from ._exchange import Results, exchange, exchange_async, row_of
from ._guard import sure_cancellation
from ._log import log
from ._postgres import Postgres
from ._session import _closed
from ._threads import Threads, is_done_within
from .errors import NoSnapshot, PactumError, Refused

if TYPE_CHECKING:
    from ._session import Connection


_BEGIN = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT pg_catalog.pg_is_in_recovery(), " + PLACE

#: The list does not depend on the session's snapshot.
_LIST = """
SELECT pg_catalog.string_agg(gid, ' ') FROM pg_catalog.pg_prepared_xacts
 WHERE database = pg_catalog.current_database() AND pg_catalog.starts_with(gid, 'pactum:')"""

#: The server reports each change of this setting, which has no effect on an open transaction. The snapshot's
#: transaction inverts it. So its end is seen without a query, also if another one begins at once.
_MARK = "default_transaction_read_only"

#: The first query of a transaction takes its snapshot.
_TAKE = f"ROLLBACK AND CHAIN; SET LOCAL {_MARK} = {{}}; SELECT 1"

#: A pool's idle connections may all be silent. After the first, each gets this many seconds.
_FURTHER_WAIT = 1.0


async def _finished(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result


class View:
    """A connection in a read-only transaction, from `open` to `close`."""

    def __init__(self, database: Postgres, *, in_loop: bool) -> None:
        self.database, self._in_loop = database, in_loop
        self.pool: Any = database._pool
        if self.pool is not None and inspect.iscoroutinefunction(self.pool.getconn) != in_loop:
            raise Refused(f"the pool of database {database.name} needs `{'with' if in_loop else 'async with'}`")
        self._connection: Connection | None = None
        self._lent: Connection | None = None
        self._use: Use | None = None
        self._mark = ""
        self._is_reusable = False

    @contextlib.contextmanager
    def _named_errors(self) -> Iterator[None]:
        try:
            with self._naming_outage():
                yield
        except psycopg.Error as error:
            can_retry = isinstance(error, psycopg.OperationalError)
            raise NoSnapshot(f"database {self.database.name} failed: {error}", can_retry=can_retry) from error

    @contextlib.contextmanager
    def _naming_outage(self) -> Iterator[None]:
        try:
            yield
        except (psycopg.OperationalError, PactumError) as error:
            if self._use is not None:
                self._use.explain(error)
            raise

    async def check_available(self) -> None:
        """Raises if the database is down."""
        with self._named_errors():
            await self.database._availability.check(in_loop=self._in_loop)

    async def _run(self, query: str, seconds: float = ANSWER_WAIT) -> Results:
        assert self._connection is not None
        if self._in_loop:
            return await exchange_async(self._connection, query, seconds)
        return exchange(self._connection, query, seconds)

    async def open(self, seconds: float | None) -> bool:
        """Returns false if the pool had no connection in time. It skips those that are dead or lead to no primary."""
        spare, wait = getattr(self.pool, "max_size", 0), ANSWER_WAIT
        with self._named_errors():
            while True:
                self._connection, self._is_reusable = await self._connect(seconds), False
                if self._connection is None:
                    return False
                try:
                    self._use = self.database._availability.use(self._connection)
                    await self._begin(self._connection, wait)
                    return True
                except psycopg.OperationalError, NoSnapshot:
                    if not spare:
                        raise
                await self.close()
                spare, wait = spare - 1, _FURTHER_WAIT

    async def _connect(self, seconds: float | None) -> Any:
        pool = self.pool
        if pool is None:
            connection = await borrow(self.database, None, in_loop=self._in_loop)
            self.database.own.note_host(connection)
            return connection
        if seconds is None:
            return await borrow(self.database, pool, in_loop=self._in_loop)
        if is_of_psycopg(pool):
            from psycopg_pool import PoolTimeout

            with contextlib.suppress(PoolTimeout):
                return await borrow(self.database, pool, in_loop=self._in_loop, timeout=seconds)
        elif self._in_loop:
            with contextlib.suppress(asyncio.TimeoutError):
                return await asyncio.wait_for(pool.getconn(), seconds)
        else:
            # The wait for another kind of pool cannot be ended. A connection that comes late goes back.
            thread, is_in_time = Threads(1, "pactum-snapshot"), False
            coming = thread.submit(pool.getconn)
            try:
                if is_in_time := await is_done_within(coming, seconds, in_loop=False):
                    return coming.result()
            finally:
                if not is_in_time:
                    thread.submit(lambda: pool.putconn(coming.result()))
                thread.close(0)
        return None

    async def _begin(self, connection: Connection, seconds: float) -> None:
        first = "" if connection.pgconn.transaction_status == TransactionStatus.IDLE else "ROLLBACK; "
        is_standby, place = row_of((await self._run(first + _BEGIN, seconds))[-1])
        if is_standby == "t" or self.database.own.survey.is_former(place):
            what = "standby" if is_standby == "t" else "former primary"
            problem = f"database {self.database.name} is a {what}, which may lack commits: connect to the primary"
            raise NoSnapshot(problem, can_retry=True)
        self._mark = "off" if connection.info.parameter_status(_MARK) == "on" else "on"
        self._is_reusable = True

    async def prepared(self) -> list[str]:
        """The step LIST."""
        with self._named_errors():
            return row_of((await self._run(_LIST))[0])[0].split()

    async def take(self) -> None:
        """The step TAKE."""
        with self._named_errors():
            await self._run(_TAKE.format(self._mark))
        if self._has_left():
            raise NoSnapshot(f"database {self.database.name} does not report {_MARK}: it needs PostgreSQL 14 or newer")

    def lend(self) -> Connection:
        """A second object for the connection, which works only in the snapshot. All kinds of cursors use its `wait`."""
        assert self._connection is not None
        lent = self._lent = copy.copy(self._connection)
        usual: Any = lent.wait

        def wait(*args: Any, **options: Any) -> Any:
            self.check()
            with self._naming_outage():
                result = usual(*args, **options)
            self.check()
            return result

        async def wait_async(*args: Any, **options: Any) -> Any:
            self.check()
            with self._naming_outage():
                result = await usual(*args, **options)
            self.check()
            return result

        refused = {name: partial(self._refuse, name) for name in ("commit", "rollback", "close")}
        vars(lent).update(refused | sure_cancellation(lent), wait=wait_async if self._in_loop else wait)
        return lent

    def _refuse(self, method: str) -> NoReturn:
        raise PactumError(
            f"{method}() is refused in {self.database.name}, because the snapshot ends with its block. For a "
            "statement that may fail, use `with connection.transaction()`"
        )

    def _has_left(self) -> bool:
        assert self._connection is not None
        pgconn = self._connection.pgconn
        if pgconn.transaction_status == TransactionStatus.INTRANS:
            return pgconn.parameter_status(_MARK.encode()) != self._mark.encode()
        return pgconn.transaction_status == TransactionStatus.IDLE

    def check(self) -> None:
        """Raises unless the lent connection is still in the snapshot."""
        if self._lent is None:
            raise PactumError(f"the snapshot of {self.database.name} has ended: use its connection only in the block")
        if not self._is_reusable or self._has_left():
            self._is_reusable = False
            raise PactumError(f"a statement has ended the snapshot of {self.database.name}: run no COMMIT or ROLLBACK")

    async def close(self) -> None:
        """Rolls back. The connection returns to its pool as it came, or closed."""
        if (connection := self._connection) is None:
            return
        pgconn, is_clean = connection.pgconn, False
        if self._lent is not None:
            self._lent.pgconn, self._lent = _closed(), None
        try:
            with contextlib.suppress(psycopg.Error):
                if pgconn.transaction_status == TransactionStatus.ACTIVE:
                    await _finished(connection.cancel_safe(timeout=_FURTHER_WAIT))
                elif self._is_reusable and pgconn.pipeline_status == PipelineStatus.OFF:
                    await self._run("ROLLBACK")
                    is_clean = not connection.lock.locked()  # An abandoned `stream` keeps it.
        finally:
            self._connection = None
            if self._use is not None and not self._use.end():
                is_clean = False
            if not is_clean or self.pool is None:
                pgconn.finish()
            if self.pool is not None:
                try:
                    await _finished(self.pool.putconn(connection))
                except Exception as error:
                    log.warning("a connection could not be returned to its pool: %s", error)
                    pgconn.finish()

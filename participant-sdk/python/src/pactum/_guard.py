"""Refuses to end a branch's local transaction while the service has its connection.

The connection's `commit`, `rollback` and `close` raise, and so does a statement that would end it. The guard sends
nothing to the server. So the service's own first query takes the snapshot, as in a local transaction.

The guard also lets the work catch up before each statement.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import AsyncIterator, Iterable, Iterator
from typing import TYPE_CHECKING, Any, NoReturn, cast
from weakref import WeakSet

import psycopg
from psycopg import sql
from psycopg.pq import TransactionStatus

from ._statements import ending
from ._threads import complete, uninterrupted
from .errors import PactumError

if TYPE_CHECKING:
    from ._local import LocalWork
    from ._session import Connection

_METHODS = ("commit", "rollback", "close")

ADVICE = "do not call commit(), rollback() or close(), and do not use `with` on the connection or an ORM's session"


def sure_cancellation(connection: Connection) -> dict[str, Any]:
    """Attributes for a connection, with which the statement of a cancelled task ends at the server.

    If a task is cancelled twice, as anyio does it, psycopg would give up before it has told the server.
    """
    if isinstance(connection, psycopg.AsyncConnection):
        return {"cancel_safe": functools.partial(uninterrupted, connection.cancel_safe)}
    return {}


class Guard:
    """Guards one connection, until it is removed."""

    def __init__(self, connection: Connection, work: LocalWork) -> None:
        self._connection, self._work = connection, work
        #: The error that has made the local transaction fail. The service may have caught it.
        self.error: psycopg.Error | None = None
        #: Whether nothing was sent past `before`, as with a cursor of another class.
        self.has_read_all = True
        self._running = 0
        #: The generators that `stream` has returned. One that is left early keeps the connection until it is closed.
        self.streams: WeakSet[Any] = WeakSet()
        # psycopg passes each exchange with the server to `wait`, for all classes of cursors, COPY and pipelines.
        self._plain_wait: Any = connection.wait
        added = {name: functools.partial(self._refuse, f"{name}()") for name in _METHODS} | {
            "cursor_factory": _guarded(cast(Any, connection.cursor_factory)),
            "wait": self._wait_async if isinstance(connection, psycopg.AsyncConnection) else self._wait,
            "_pactum_guard": self,
            **sure_cancellation(connection),
        }
        self._added = list(added)
        self._replaced = {name: value for name, value in vars(connection).items() if name in added}
        vars(connection).update(added)

    def remove(self) -> None:
        """Makes the connection as it was."""
        for name in self._added:
            vars(self._connection).pop(name, None)
        vars(self._connection).update(self._replaced)

    def _refuse(self, what: str) -> NoReturn:
        error = PactumError(
            f"{what} is refused in {self._work.database.name}, because the local transaction ends with the global one, "
            f"which now aborts: {ADVICE}"
        )
        # The caller may catch this, and believe that its work is undone.
        self._work.fail(error)
        raise error

    def before(self, query: Any) -> None:
        """Call this before a statement of the service."""
        self._work.note_statement()
        if isinstance(query, sql.Composable):
            query = query.as_bytes(self._connection)
        if isinstance(query, bytes):
            query = query.decode(self._connection.info.encoding, errors="replace")
        # Otherwise it is a template string.
        text = query if isinstance(query, str) else " ".join(getattr(query, "strings", ()))
        is_standard = self._connection.pgconn.parameter_status(b"standard_conforming_strings") != b"off"
        if what := ending(text, has_standard_strings=is_standard):
            self._refuse(what)

    def _may_send_statement(self) -> bool:
        """Outside a pipeline, a busy connection only carries the rows of a statement that has begun."""
        pgconn = self._connection.pgconn
        return pgconn.transaction_status != TransactionStatus.ACTIVE or bool(pgconn.pipeline_status)

    def _wait(self, *args: Any, **options: Any) -> Any:
        if self._may_send_statement():
            self.has_read_all &= self._running > 0
            complete(self._work.catch_up(in_loop=False))
            self._work.note_use()
        try:
            return self._plain_wait(*args, **options)
        finally:
            self._work.note_use()

    async def _wait_async(self, *args: Any, **options: Any) -> Any:
        if self._may_send_statement():
            self.has_read_all &= self._running > 0
            await self._work.catch_up(in_loop=True)
            self._work.note_use()
        try:
            return await self._plain_wait(*args, **options)
        finally:
            self._work.note_use()

    def catching_up(self, parameters: Iterable[Any]) -> Iterator[Any]:
        """The iterator that feeds `executemany` may itself read another database, between two statements."""
        for values in parameters:
            complete(self._work.catch_up(in_loop=False))
            yield values

    @property
    def may_commit(self) -> bool:
        return self._work.failure is None

    async def close_streams(self) -> None:
        """For threads it blocks, and `complete` runs it."""
        for rows in list(self.streams):
            if isinstance(self._connection, psycopg.Connection):
                rows.close()
            elif not rows.ag_running:
                await rows.aclose()

    def __enter__(self) -> None:
        """Surrounds a statement of the service."""
        self._running += 1

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        self._running -= 1
        self._work.name_outage(error)
        self._work.database._availability.failures.note(error, is_late=self._work.has_timed_out)
        if not isinstance(error, psycopg.errors.InFailedSqlTransaction | GeneratorExit):
            self.error = error if isinstance(error, psycopg.Error) else None
        if self._connection.pgconn.transaction_status == TransactionStatus.IDLE:
            self._connection.pgconn.finish()  # Further statements could commit by themselves.
            self._refuse("a statement that ends the transaction")


@functools.cache
def _guarded(base: Any) -> type:
    """A class of cursors like this one, which ask the guard of their connection."""

    def guard_of(cursor: Any) -> Guard | None:
        return cast("Guard | None", vars(cursor.connection).get("_pactum_guard"))

    def guarded(cursor: Any, query: Any) -> contextlib.AbstractContextManager[None]:
        if guard := guard_of(cursor):
            guard.before(query)
        return guard or contextlib.nullcontext()

    def call(method: Any) -> Any:
        def run(self: Any, query: Any, *args: Any, **options: Any) -> Any:
            with guarded(self, query):
                return method(self, query, *args, **options)

        async def run_async(self: Any, query: Any, *args: Any, **options: Any) -> Any:
            with guarded(self, query):
                return await method(self, query, *args, **options)

        return run_async if is_async else run

    def executemany(self: Any, query: Any, params_seq: Any, *args: Any, **options: Any) -> Any:
        if not is_async and not isinstance(params_seq, list | tuple) and (guard := guard_of(self)):
            params_seq = guard.catching_up(params_seq)
        return base.executemany(self, query, params_seq, *args, **options)

    @contextlib.contextmanager
    def copy(self: Any, statement: Any, *args: Any, **options: Any) -> Iterator[Any]:
        with guarded(self, statement), base.copy(self, statement, *args, **options) as copying:
            yield copying

    @contextlib.asynccontextmanager
    async def copy_async(self: Any, statement: Any, *args: Any, **options: Any) -> AsyncIterator[Any]:
        with guarded(self, statement):
            async with base.copy(self, statement, *args, **options) as copying:
                yield copying

    def stream(self: Any, query: Any, *args: Any, **options: Any) -> Any:
        rows = base.stream(self, query, *args, **options)
        if guard := guard_of(self):
            rows = (_read_async if is_async else _read)(guard, query, rows)
            guard.streams.add(rows)
        return rows

    is_async = issubclass(base, psycopg.AsyncCursor)
    methods = {"execute": call(base.execute), "executemany": call(executemany), "stream": stream}
    return type(base.__name__, (base,), methods | {"copy": copy_async if is_async else copy})


def _read(guard: Guard, query: Any, rows: Any) -> Iterator[Any]:
    """Reads a stream to its end, also if the service leaves it early.

    psycopg would cancel the statement. That makes the transaction fail, unless the server happens to be done already.
    """
    guard.before(query)
    with guard, contextlib.closing(rows):
        try:
            for row in rows:  # noqa: UP028 (`yield from` would close the stream)
                yield row
        except GeneratorExit:
            with contextlib.suppress(psycopg.Error, StopIteration), guard:
                while guard.may_commit:
                    next(rows)
            raise


async def _read_async(guard: Guard, query: Any, rows: Any) -> AsyncIterator[Any]:
    """The same with asyncio."""
    guard.before(query)
    with guard:
        async with contextlib.aclosing(rows):
            try:
                async for row in rows:
                    yield row
            except GeneratorExit:
                with contextlib.suppress(psycopg.Error, StopAsyncIteration), guard:
                    while guard.may_commit:
                        await anext(rows)
                raise

"""Refuses to end a branch's local transaction while the service has its connection.

The connection's `commit`, `rollback` and `close` raise. A COMMIT in the text of a statement is refused by the server:
before a statement that may have one, a cursor WITH HOLD is declared whose query fails. The server runs that query at
the commit, and rolls back. The cursor is not declared at the begin, because it takes a snapshot, and the service's
`SET TRANSACTION` would then fail.
"""

from __future__ import annotations

import contextlib
import functools
import re
from collections.abc import AsyncIterator, Iterator
from typing import TYPE_CHECKING, Any, NoReturn, cast

import psycopg
from psycopg import sql
from psycopg.pq import TransactionStatus

from .errors import PactumError

if TYPE_CHECKING:
    from ._local import LocalWork
    from ._session import Connection

#: These words at the start of a text, or after a semicolon or a comment. A match inside a string does no harm.
_MAY_COMMIT = re.compile(r"(?:^|;|\*/|--[^\n\r]*[\n\r])\s*(?:commit|end|prepare)\b", re.IGNORECASE)

#: A ROLLBACK of the whole transaction, after which the same text goes on. The rest would commit by itself.
_GOES_ON = re.compile(
    r"(?:^|;|\*/|--[^\n\r]*[\n\r])\s*(?:rollback|abort)(?:\s+(?:work|transaction|and|no|chain))*\s*;\s*\S",
    re.IGNORECASE,
)

_CURSOR = "DECLARE pactum_guard_%d NO SCROLL CURSOR WITH HOLD FOR SELECT current_setting('pactum: do not commit here')"

_METHODS = ("commit", "rollback", "close")

ADVICE = "do not call commit(), rollback() or close(), and do not use `with` on the connection or an ORM's session"


class Guard:
    """Guards one connection, until it is removed."""

    def __init__(self, connection: Connection, work: LocalWork) -> None:
        self._connection, self._work = connection, work
        #: How many cursors were declared. Each gets a new name, since a rollback to a savepoint may have dropped one.
        self._cursors = 0
        added = {name: functools.partial(self._refuse, f"{name}()") for name in _METHODS} | {
            "cursor_factory": _guarded(cast(Any, connection.cursor_factory)),
            "_pactum_guard": self,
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

    def before(self, query: Any) -> bytes | None:
        """Call this before a statement of the service. Returns what must be run first."""
        self._work.ensure_open()
        self._work.steps += 1
        if not isinstance(query, str):
            if isinstance(query, sql.Composable):
                query = query.as_bytes(self._connection)
            # Otherwise it is a template string.
            query = query.decode("latin-1") if isinstance(query, bytes) else "".join(getattr(query, "strings", ()))
        if self._work.database._is_strict and _GOES_ON.search(query):
            self._refuse("a statement that ends the transaction")
        if _MAY_COMMIT.search(query) is None:
            return None
        self._cursors += 1
        return (_CURSOR % self._cursors).encode()

    def __enter__(self) -> None:
        """Surrounds a statement of the service."""

    def __exit__(self, *_: object) -> None:
        if self._connection.pgconn.transaction_status == TransactionStatus.IDLE:
            self._connection.pgconn.finish()  # Further statements could commit by themselves.
            self._refuse("a statement that ends the transaction")


@functools.cache
def _guarded(base: Any) -> type:
    """A class of cursors like this one, which ask the guard of their connection."""

    def guarded(cursor: Any, query: Any) -> contextlib.AbstractContextManager[None]:
        guard: Guard | None = vars(cursor.connection).get("_pactum_guard")
        if guard and (first := guard.before(query)):
            with guard:
                psycopg.Cursor(cursor.connection).execute(first, prepare=False)
        return guard or contextlib.nullcontext()

    async def guarded_async(cursor: Any, query: Any) -> contextlib.AbstractContextManager[None]:
        guard: Guard | None = vars(cursor.connection).get("_pactum_guard")
        if guard and (first := guard.before(query)):
            with guard:
                await psycopg.AsyncCursor(cursor.connection).execute(first, prepare=False)
        return guard or contextlib.nullcontext()

    def call(method: Any) -> Any:
        def run(self: Any, query: Any, *args: Any, **options: Any) -> Any:
            with guarded(self, query):
                return method(self, query, *args, **options)

        async def run_async(self: Any, query: Any, *args: Any, **options: Any) -> Any:
            with await guarded_async(self, query):
                return await method(self, query, *args, **options)

        return run_async if is_async else run

    def stream(self: Any, query: Any, *args: Any, **options: Any) -> Iterator[Any]:
        with guarded(self, query):
            yield from base.stream(self, query, *args, **options)

    async def stream_async(self: Any, query: Any, *args: Any, **options: Any) -> AsyncIterator[Any]:
        with await guarded_async(self, query):
            async with contextlib.aclosing(base.stream(self, query, *args, **options)) as rows:
                async for row in rows:
                    yield row

    is_async = issubclass(base, psycopg.AsyncCursor)
    methods = {"execute": call(base.execute), "executemany": call(base.executemany)}
    return type(base.__name__, (base,), methods | {"stream": stream_async if is_async else stream})

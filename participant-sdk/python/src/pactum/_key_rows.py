"""Reads and writes the rows of an idempotency key. For threads the coroutines block."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any

import psycopg
from psycopg import errors
from psycopg.pq import TransactionStatus
from psycopg.rows import scalar_row

from ._branch import BranchWork
from ._context import Context
from ._control import ANSWER_WAIT, PLACE
from ._exchange import row_of
from ._limit import limited
from ._local import LocalWork
from ._postgres import Postgres, branch_of
from ._spelling import BranchKind
from ._threads import uninterrupted
from ._view import View, _finished
from .errors import Aborted, KeyInUse, KeyReused, Refused

if TYPE_CHECKING:
    from ._session import Connection

#: The parameters `scope`, `key`, `request` and `keep`.
Values = Mapping[str, object]

RUNS = "a request with this idempotency key still runs"

#: How long a key's own branch waits for the pool, before it opens a connection.
_POOL_WAIT = 0.1

_HAS_TURN = "set_config('pactum.has_turn', 'on', true)"
_CLAIM = "pactum_participant.claim_key(%(scope)s::text, %(key)s::text, %(request)s, %(keep)s)"
_TRIAL = f"""
SELECT pg_is_in_recovery(), {PLACE}, pg_backend_pid(), {_HAS_TURN}, set_config('lock_timeout', '{{}}', true),
       set_config('idle_in_transaction_session_timeout', '{{}}', true)"""
_STORE = f"""
SELECT set_config('pactum.result_follows', 'on', true), {_HAS_TURN}, {_CLAIM},
       pactum_participant.store_result(%(scope)s::text, %(key)s::text, %(result)s)
 WHERE NOT current_setting('transaction_read_only')::bool"""
_READ_NOTE = """
SELECT result FROM pactum_participant.inbox
 WHERE consumer = 'request-branch:' || %(scope)s::text AND id = %(key)s::text"""
_WRITE_NOTE = """
INSERT INTO pactum_participant.inbox (consumer, id, result, expires_at)
VALUES ('request-branch:' || %(scope)s::text, %(key)s::text, current_setting('pactum.branch'),
        clock_timestamp() + coalesce(%(keep)s::interval, '24 hours'))
ON CONFLICT (consumer, id) DO UPDATE SET result = excluded.result, expires_at = excluded.expires_at RETURNING id"""


async def _text(connection: Any, query: str, values: Values) -> str | None:
    """The first column. The guard does not see this cursor, so its statement does not count as the service's work."""
    kind: Any = psycopg.AsyncCursor if isinstance(connection, psycopg.AsyncConnection) else psycopg.Cursor
    cursor = kind(connection, row_factory=scalar_row)
    try:
        await _finished(cursor.execute(query, values))
    except errors.UniqueViolation as error:
        raise KeyReused(error.diag.message_primary) from error
    except (errors.LockNotAvailable, errors.QueryCanceled, errors.ObjectNotInPrerequisiteState) as error:
        raise KeyInUse(RUNS, can_retry=True) from error
    except errors.DataError as error:
        raise Refused(error.diag.message_primary or str(error)) from error
    except (errors.InvalidSchemaName, errors.UndefinedFunction) as error:
        raise Refused("the database has no idempotency keys: run `pactum outbox install --keys`") from error
    text: str | None = await _finished(cursor.fetchone())
    return text


class Trial(View):
    """A claim that is rolled back. Unlike a query, it waits for a claim that is open or prepared."""

    def __init__(self, database: Postgres, seconds: float, *, in_loop: bool) -> None:
        super().__init__(database, in_loop=in_loop)
        self._seconds = seconds

    async def look_up(self, values: Values) -> tuple[str | None, str | None]:
        """Returns the stored result, and the name of its branch if that was not the outermost."""
        try:
            if not await self.open(self._seconds):
                raise Aborted(f"the pool of database {self.database.name} has no free connection", can_retry=True)
            assert self._connection is not None
            with self._naming_outage(), limited(self._connection, self._seconds + ANSWER_WAIT):
                result = await _text(self._connection, "SELECT " + _CLAIM, values)
                return result, None if result is None else await _text(self._connection, _READ_NOTE, values)
        finally:
            await (uninterrupted(self.close) if self._in_loop else self.close())

    @contextlib.contextmanager
    def _named_errors(self) -> Iterator[None]:
        """The caller gets the errors of psycopg, as from `begin`."""
        with self._naming_outage():
            yield

    async def _begin(self, connection: Connection, seconds: float) -> None:
        # A pool may have begun the transaction, to set a role.
        is_idle = connection.pgconn.transaction_status == TransactionStatus.IDLE
        begin = "BEGIN ISOLATION LEVEL READ COMMITTED; " if is_idle else ""
        limits = [max(1, round(limit * 1000)) for limit in (self._seconds * 0.9, self._seconds + ANSWER_WAIT)]
        is_standby, place, process, *_ = row_of((await self._run(begin + _TRIAL.format(*limits), seconds))[-1])
        if is_standby == "t" or self.database.own.survey.is_former(place):
            raise psycopg.OperationalError(f"the connection to {self.database.name} does not lead to the primary")
        self._is_reusable = True

        assert self._use is not None
        request = connection.pgconn.get_cancel()
        self._use.waiter = int(process), lambda _: request.cancel()


class KeyWork(BranchWork):
    """The block that stores a key. It continues the request's work in this database, if there is some."""

    #: A claim cannot act on old rows, because the key's unique index makes it wait for a prepared claim.
    _catches_up = False

    def __init__(self, database: Postgres, context: Context, *, is_separate: bool) -> None:
        super().__init__(database, database.begin(context)._participant, context)
        if is_separate:
            self._work = LocalWork(database, context, self._participant.threads)

    async def _connect(self, *, in_loop: bool) -> tuple[Any, Any]:
        """The holders of the pool may wait for this transaction, which would need no connection without its key."""
        view = View(self.database, in_loop=in_loop)
        connection = await view._connect(_POOL_WAIT)
        if connection is None:
            view.pool = None
            connection = await view._connect(None)
        return connection, view.pool

    async def store(self, connection: Connection, values: Values, result: str) -> bool:
        """Returns false if the local transaction is read-only. Raises if the key has a result."""
        if await _text(connection, _STORE, {**values, "result": result}) is None:
            return False
        branches = self.context._branch_set()[0]
        earlier = BranchKind.REMOTE, BranchKind.STORE
        outermost = next(each for each in branches if BranchKind.of(each.id) not in earlier)
        if outermost.id != branch_of(self.name)[1]:
            await _text(connection, _WRITE_NOTE, values)
        return True

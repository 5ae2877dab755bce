"""A transaction that takes effect once for a key. The rules are in two SQL functions: see docs/idempotency.md."""

from __future__ import annotations

import asyncio
import json
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, ExitStack, contextmanager
from datetime import timedelta
from typing import Any
from weakref import WeakValueDictionary

from psycopg import errors
from psycopg.rows import scalar_row

from ._client import transaction
from ._context import current, required
from ._postgres import Postgres
from .errors import KeyCommitted, KeyInUse, KeyReused, Refused

CLAIM = "SELECT pactum_participant.claim_key(%s::text, %s::text, %s, %s)"
CLAIM += " FROM set_config('pactum.result_follows', 'on', true)"
STORE = "SELECT pactum_participant.store_result(%s::text, %s::text, %s)"
RUNS = "a request with this idempotency key still runs"

_turns: WeakValueDictionary[object, Any] = WeakValueDictionary()
_turns_lock = threading.Lock()


def _turn(new: object, *name: object) -> Any:
    """The lock of a key. If repetitions waited in the database, they would take the connections of the first call."""
    with _turns_lock:
        return _turns.setdefault(name, new)


def _claim(scope: object, key: str, request: object, keep: float | None) -> list[object]:
    if current():
        raise Refused("an idempotency key is for a whole transaction, and cannot be used inside another one")
    text = json.dumps(request, sort_keys=True, ensure_ascii=False, separators=(",", ":"))
    return [scope, key, text, None if keep is None else timedelta(seconds=keep)]


def _write(result: object) -> str:
    """The work commits as it would without a key, also if no repetition can get its result."""
    try:
        return json.dumps(result, separators=(",", ":"))
    except (TypeError, ValueError, RecursionError):
        return ""


def _read(stored: str) -> Any:
    try:
        return json.loads(stored)
    except ValueError as error:
        raise KeyCommitted("the request with this idempotency key has committed, but its result is no JSON") from error


@contextmanager
def _refusals() -> Iterator[None]:
    try:
        yield
    except errors.UniqueViolation as error:
        raise KeyReused(error.diag.message_primary) from error
    except (errors.LockNotAvailable, errors.QueryCanceled, asyncio.TimeoutError) as error:
        raise KeyInUse(RUNS, can_retry=True) from error
    except errors.DataError as error:
        raise Refused(error.diag.message_primary or str(error)) from error
    except (errors.InvalidSchemaName, errors.UndefinedFunction) as error:
        raise Refused("the database has no idempotency keys: run `pactum outbox install --keys`") from error


def idempotent(
    database: Postgres,
    work: Callable[[], object],
    *,
    scope: object,
    key: str,
    request: object,
    keep: float | None = None,
    **options: Any,
) -> Any:
    """Runs ``work`` in a :func:`transaction` with these ``options``, unless one with this key has committed.

    Returns the result of ``work``. A repetition reads it from JSON, which is kept in ``database`` for ``keep``
    seconds, by default a day. ``scope`` says whose key it is. Another ``request`` raises :class:`KeyReused`.

    After each error, also :class:`OutcomeUnknown`, the call may be repeated.
    """
    claim = _claim(scope, key, request, keep)
    turn = _turn(threading.Lock(), database, str(scope), key)
    with transaction(**options), ExitStack() as held:
        if not turn.acquire(timeout=required(None).time_left):
            raise KeyInUse(RUNS, can_retry=True)
        held.callback(turn.release)
        with database.begin() as connection, _refusals():
            stored = connection.cursor(row_factory=scalar_row).execute(CLAIM, claim).fetchone()
        if stored is not None:
            return _read(stored)
        result = work()
        with database.begin() as connection:
            connection.execute(STORE, [scope, key, _write(result)])
        return result


async def idempotent_async(
    database: Postgres,
    work: Callable[[], Awaitable[object]],
    *,
    scope: object,
    key: str,
    request: object,
    keep: float | None = None,
    **options: Any,
) -> Any:
    """:func:`idempotent` for asyncio."""
    claim = _claim(scope, key, request, keep)
    turn = _turn(asyncio.Lock(), database, str(scope), key, asyncio.get_running_loop())
    async with transaction(**options), AsyncExitStack() as held:
        with _refusals():
            await asyncio.wait_for(held.enter_async_context(turn), required(None).time_left)
        async with database.begin() as connection:
            with _refusals():
                stored = await (await connection.cursor(row_factory=scalar_row).execute(CLAIM, claim)).fetchone()
        if stored is not None:
            return _read(stored)
        result = await work()
        async with database.begin() as connection:
            await connection.execute(STORE, [scope, key, _write(result)])
        return result

"""A transaction that takes effect once for a key. The rules are in two SQL functions: see docs/idempotency.md."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from datetime import timedelta
from typing import Any

from psycopg import errors
from psycopg.rows import scalar_row

from ._client import transaction
from ._context import current
from ._postgres import Postgres
from .errors import KeyReused, Refused

CLAIM = "SELECT pactum_participant.claim_key(%s::text, %s::text, %s, %s)"
STORE = "SELECT pactum_participant.store_result(%s::text, %s::text, %s)"


def _claim(scope: object, key: str, request: object, keep: float | None) -> list[object]:
    if current():
        raise Refused("an idempotency key is for a whole transaction, and cannot be used inside another one")
    return [scope, key, _json(request, sort_keys=True), None if keep is None else timedelta(seconds=keep)]


def _json(value: object, sort_keys: bool = False) -> str:
    return json.dumps(value, sort_keys=sort_keys, ensure_ascii=False, separators=(",", ":"))


@contextmanager
def _refusals() -> Iterator[None]:
    try:
        yield
    except errors.UniqueViolation as error:
        raise KeyReused(error.diag.message_primary) from error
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

    Returns the result of the committed run, as read from JSON. It is kept in ``database`` for ``keep`` seconds,
    by default a day. ``scope`` says whose key it is. Another ``request`` raises :class:`KeyReused`.

    After each error, also :class:`OutcomeUnknown`, the call may be repeated.
    """
    claim = _claim(scope, key, request, keep)
    with transaction(**options):
        with database.begin() as connection, _refusals():
            result = connection.cursor(row_factory=scalar_row).execute(CLAIM, claim).fetchone()
        if result is None:
            result = _json(work())
            with database.begin() as connection:
                connection.execute(STORE, [scope, key, result])
    return json.loads(result)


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
    async with transaction(**options):
        async with database.begin() as connection:
            with _refusals():
                result = await (await connection.cursor(row_factory=scalar_row).execute(CLAIM, claim)).fetchone()
        if result is None:
            result = _json(await work())
            async with database.begin() as connection:
                await connection.execute(STORE, [scope, key, result])
    return json.loads(result)

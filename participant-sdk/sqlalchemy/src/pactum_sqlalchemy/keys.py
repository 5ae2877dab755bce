"""Idempotency keys, with which a repeated request returns the first result instead of running again."""

import json
from dataclasses import dataclass
from datetime import timedelta

from sqlalchemy import text
from sqlalchemy.exc import DBAPIError

from .databases import Maker, engines_of
from .errors import KeyReused, sqlstate
from .transactions import Transaction

CLAIM = text("SELECT pactum_participant.claim_key(:scope, :key, :request, :keep)")
STORE = text("SELECT pactum_participant.store_result(:scope, :key, :result)")


@dataclass(frozen=True)
class Key:
    """An idempotency key, which makes a function's transaction commit at most once however often it is called.

    The request and the function's result must be values that `json.dumps` accepts.
    """

    scope: str
    key: str
    request: object
    keep: timedelta | None = None
    #: The sessionmaker whose first engine stores the keys. The default is the first sessionmaker.
    database: Maker = None


def claim(transaction: Transaction, key: Key) -> str | None:
    """Claims the idempotency key in its database. Returns the stored result if an earlier call has committed."""
    root = transaction.branch(engines_of(key.database or transaction.databases.makers[0])[0])
    request = key.request if isinstance(key.request, str) else json.dumps(key.request, sort_keys=True)
    try:
        stored: str | None = root.ask(CLAIM, scope=key.scope, key=key.key, request=request, keep=key.keep)
    except DBAPIError as error:
        if sqlstate(error) == "23505":
            raise KeyReused(f"the key {key.key!r} was already used for another request") from error
        raise
    return stored


def store(transaction: Transaction, key: Key, result: object) -> None:
    transaction.flush()
    root = next(iter(transaction.branches.values()))
    root.connection.scalar(STORE, {"scope": key.scope, "key": key.key, "result": json.dumps(result)})

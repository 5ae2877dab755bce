"""Idempotency keys, with which a repeated request returns the first result instead of running again."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, cast

from sqlalchemy import Connection, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.orm import Session

from .databases import Databases, binds_of, blocking_bind
from .errors import KeyReused, Refused, sqlstate
from .mysql import is_mysql
from .sessions import shared_transaction
from .transactions import current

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
    #: The engine that stores the keys. The default is the first engine.
    database: Any = None


def has_keys(connection: Connection) -> bool:
    """Whether the database can store keys. Only tests without a gateway can use one that cannot."""
    if is_mysql(connection.engine):
        raise Refused("MySQL stores no idempotency keys: give the Key a database in PostgreSQL")
    return connection.dialect.name != "sqlite"


def claim(connection: Connection, key: Key) -> str | None:
    """Claims the key. Returns the stored result if an earlier call has committed."""
    request = key.request if isinstance(key.request, str) else json.dumps(key.request, sort_keys=True)
    values = {"scope": key.scope, "key": key.key, "request": request, "keep": key.keep}
    try:
        stored: str | None = connection.scalar(CLAIM, values)
    except DBAPIError as error:
        if sqlstate(error) == "23505":
            raise KeyReused(f"the key {key.key!r} was already used for another request") from error
        raise
    return stored


def store(connection: Connection, key: Key, result: object) -> None:
    values = {"scope": key.scope, "key": key.key, "result": json.dumps(result)}
    if has_keys(connection):
        connection.scalar(STORE, values)


def once[T](databases: Databases, session: Session, key: Key, work: Callable[[], T]) -> T:
    """Runs the work and commits the session, unless the key has a result already."""
    if current.get() or "commit" in vars(session) or session.in_nested_transaction():
        raise Refused("only the outermost transaction can have an idempotency key")
    is_configured = key.database or (not session.bind and binds_of(databases.maker))
    bind = blocking_bind(key.database or databases.first()) if is_configured else session.bind or session.get_bind()
    if databases.is_independent(bind.engine):
        raise Refused("an independent engine cannot store idempotency keys, since it commits alone")

    def flush_and_expire() -> None:
        session.flush()
        if session.expire_on_commit:
            session.expire_all()

    shared_transaction(session)
    native = session.get_transaction()
    try:
        connection = session.connection({"bind": bind})
        stored = has_keys(connection) and claim(connection, key)
        if stored:
            session.rollback()
            return cast(T, json.loads(stored))

        # The key must commit together with its result, so a helper's commit() only flushes.
        vars(session)["commit"] = flush_and_expire
        try:
            result = work()
        finally:
            del vars(session)["commit"]
        if session.get_transaction() is not native:
            raise Refused("a rollback has released the idempotency key: use session.begin_nested() to undo a part")
        store(connection, key, result)
    except BaseException:
        session.rollback()
        raise
    session.commit()
    return result

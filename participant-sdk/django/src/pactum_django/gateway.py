"""The statements for the gateway. They bypass Django's cursors, which belong to the program."""

import logging
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from enum import IntEnum

from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, OperationalError, ProgrammingError, connections
from django.db.backends.base.base import BaseDatabaseWrapper

from .errors import as_database_errors, sqlstate

#: The longest timeout of a transaction, in seconds.
TIMEOUT_MAX = 3600

logger = logging.getLogger("pactum_django")

# Each has a connection while it waits. Python waits for them before it exits.
_waiters = ThreadPoolExecutor(4, "pactum-on-commit")


class Status(IntEnum):
    """The state of a local transaction, as libpq numbers it."""

    IDLE = 0
    BUSY = 1
    OPEN = 2
    FAILED = 3
    LOST = 4


def status(database: BaseDatabaseWrapper) -> Status:
    if database.vendor != "postgresql":
        return Status.OPEN
    return Status.LOST if database.connection.closed else Status(database.connection.info.transaction_status)


def run(database: BaseDatabaseWrapper, sql: str, *values: object) -> str:
    """Returns the first value, if there is one. Not for savepoints, commits or rollbacks: a backend must see those."""
    with as_database_errors(), database.wrap_database_errors, closing(database.connection.cursor()) as cursor:
        cursor.execute(sql, values)
        return str(cursor.fetchone()[0]) if cursor.description else ""


def check_is_postgres(database: BaseDatabaseWrapper) -> None:
    if database.vendor != "postgresql":
        raise ImproperlyConfigured(f"Database {database.alias!r} is not PostgreSQL, and can take part only in tests.")


def call(database: BaseDatabaseWrapper, function: str, argument: object = None) -> str:
    check_is_postgres(database)
    try:
        return run(database, f"SELECT pactum.{function}(%s)", argument)
    except ProgrammingError as error:
        if sqlstate(error) in ("3F000", "42883"):
            raise ImproperlyConfigured(
                f"The GATEWAY of database {database.alias!r} is no `pactum gateway`, or is too old."
            ) from error
        raise


def has_written(database: BaseDatabaseWrapper) -> bool:
    ask = "SELECT (pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL)::text"
    return database.vendor != "postgresql" or run(database, ask) == "true"


def _limit_connecting(database: BaseDatabaseWrapper, seconds: float) -> None:
    """Divides the time among the gateway's hosts. A shorter `connect_timeout` stays, and libpq's shortest is 2 s."""
    if database.vendor == "postgresql":
        settings = database.settings_dict
        given = {**settings["OPTIONS"], **settings.get("GATEWAY", {})}
        share = seconds / len(str(given.get("hostaddr") or given.get("host")).split(","))
        limit = float(given.get("connect_timeout") or 0)
        timeout = max(2, round(min(share, limit if limit > 0 else TIMEOUT_MAX)))
        settings["OPTIONS"]["connect_timeout"] = settings.setdefault("GATEWAY", {})["connect_timeout"] = timeout


def outcome(receipt: str, *, using: str = DEFAULT_DB_ALIAS, wait: float = 10) -> str:
    """Asks how a transaction has ended: "committed", "aborted", or another outcome of the gateway's manual.

    It asks again for `wait` seconds, while the transaction is undecided or no gateway answers.
    After "forgotten" or "heuristic" it may have committed, and another question does not help.
    """
    until, pause = time.monotonic() + wait, 0.01
    with closing(connections[using].copy()) as database:
        # The transaction may need all connections of the pool before it can end.
        database.settings_dict["OPTIONS"].pop("pool", None)
        while True:
            _limit_connecting(database, until - time.monotonic())
            try:
                database.ensure_connection()
                answer = call(database, "outcome", receipt)
            except OperationalError:
                answer = "unknown"
                database.close()
            if answer not in ("pending", "unknown") or time.monotonic() >= until:
                return answer
            time.sleep(pause := min(2 * pause, 0.25))


def when_committed(context: str, using: str, hooks: Callable[[], None]) -> None:
    """Runs the hooks of a called service in another thread, if its caller commits."""
    until = time.monotonic() + int(context.rpartition("-")[2]) / 1000 + 30

    def wait() -> None:
        try:
            answer = outcome(context, using=using, wait=until - time.monotonic())
            if answer == "committed":
                hooks()
            elif answer != "aborted":
                logger.error("The on_commit hooks of %s do not run: its outcome is %r.", context, answer)
        except Exception:
            logger.exception("The on_commit hooks of %s have failed.", context)
        finally:
            connections.close_all()

    _waiters.submit(wait)

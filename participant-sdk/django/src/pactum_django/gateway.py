"""The statements for the gateway. They bypass Django's cursors, which belong to the program."""

import re
import time
from contextlib import closing
from enum import IntEnum
from urllib.parse import urlencode

from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, Error, OperationalError, connections
from django.db.backends.base.base import BaseDatabaseWrapper

from . import origin, traces
from .errors import GENERAL, as_database_errors, is_outage, sqlstate

#: The kinds of database that a gateway serves, each with its usual port there.
PORTS = {"postgresql": 7602, "mysql": 7604}

#: The longest timeout of a transaction, in seconds.
TIMEOUT_MAX = 3600
#: How long to ask for an outcome, in seconds.
OUTCOME_WAIT = 10
#: How many branches every gateway takes in one statement.
_INCLUDE_MAX = 64

#: How the id of a branch begins that is in a remote system, such as a payment provider.
_REMOTE = "7e407eca11"

#: The form of a transaction's context. The gateway checks the rest.
CONTEXT_TEXT = re.compile(r"\w{32}-\w{32}-\d{1,7}", re.ASCII)

#: The code with which the gateway refuses a second branch in a database.
SPLIT = "25002"

#: How PostgreSQL and MySQL say that they have no such function, or do not let this login look for it.
_NO_FUNCTION = {"3F000", "42883", 1305, 1370}

#: Lets the root commit together with the decision, if its database has the log. It is then not prepared.
WITHOUT_ORDER = "SET LOCAL pactum.commit_order = 'none'"

#: After a join, it lets that branch commit together with the decision. The connection must rest until the root commits.
WITH_ROOT = " /* pactum.commit=with_root */"

#: The locks of this session that no plain query takes. A transaction that has written has one on its own id.
_LOCKS = """
SELECT count(*) FROM pg_catalog.pg_locks WHERE pid = pg_catalog.pg_backend_pid()
AND locktype <> 'virtualxid' AND mode NOT IN ('AccessShareLock', 'SIReadLock')"""

#: The aliases whose gateway is new enough.
_checked: set[str] = set()


class Status(IntEnum):
    """The state of a local transaction, as libpq numbers it."""

    IDLE = 0
    BUSY = 1
    OPEN = 2
    FAILED = 3
    LOST = 4


_STATUSES = tuple(Status)


def status(database: BaseDatabaseWrapper) -> Status:
    if database.vendor == "mysql" and not database.connection.open:
        return Status.LOST
    if database.vendor != "postgresql":
        return Status.IDLE if database.vendor == "mysql" and database.autocommit else Status.OPEN
    return Status.LOST if database.connection.closed else _STATUSES[database.connection.info.transaction_status]


def run(database: BaseDatabaseWrapper, sql: str, *values: object) -> str:
    """Returns the first value, if there is one. Not for savepoints, commits or rollbacks: a backend must see those."""
    # A statement that the server parses would take the snapshot, before the gateway has waited.
    driver = database.Database  # type: ignore[attr-defined]
    make = getattr(driver, "ClientCursor", lambda connection: connection.cursor())
    with as_database_errors(), database.wrap_database_errors, closing(make(database.connection)) as cursor:
        cursor.execute(sql, values)
        # In a pipeline, the driver knows only after a fetch whether there are rows.
        return str(cursor.fetchone()[0]) if sql.lstrip().startswith(("SELECT", "SHOW")) else ""


def check_is_served(database: BaseDatabaseWrapper) -> None:
    if database.vendor not in PORTS:
        raise ImproperlyConfigured(
            f"Database {database.alias!r} is {database.vendor}, and can take part only in tests."
        )


def refuse_mysql(database: BaseDatabaseWrapper, feature: str) -> None:
    if database.vendor == "mysql":
        raise ImproperlyConfigured(f"{feature} need PostgreSQL, and {database.alias!r} is in MySQL or MariaDB.")


def call(database: BaseDatabaseWrapper, function: str, argument: object = None, comment: str = "") -> str:
    check_is_served(database)
    if function.startswith("begin"):
        comment += f" /* pactum.name={origin.name()} */"
    if function.startswith(("begin", "join")) and (parent := traces.traceparent()):
        comment += f" /*traceparent='{parent}'*/"
    try:
        return run(database, f"SELECT pactum.{function}(%s){comment}", argument)
    except Error as error:
        if not _NO_FUNCTION.isdisjoint([sqlstate(error), *error.args[:1]]):
            raise ImproperlyConfigured(
                f"The GATEWAY of database {database.alias!r} is no `pactum gateway`, or is too old for {function}."
            ) from error
        raise


def enter(database: BaseDatabaseWrapper, **options: object) -> str:
    """Begins a branch at MySQL, and returns the context. This package applies the waiting rule itself."""
    options |= {"waiting_rule": "off", "traceparent": traces.traceparent()}
    return call(database, "enter", urlencode({name: value for name, value in options.items() if value}))


def include(database: BaseDatabaseWrapper, enlisted: str) -> str:
    """Returns the receipt. A long list is sent in parts, because the gateway does not look into long statements."""
    if database.vendor == "mysql":
        return call(database, "finish", enlisted)
    entries = enlisted.split(",")
    for start in range(0, len(entries), _INCLUDE_MAX):
        receipt = call(database, "include", ",".join(entries[start : start + _INCLUDE_MAX]))
    return receipt


def databases_in(enlisted: str) -> list[str]:
    """The databases in the header `pactum-enlisted`. The gateway refuses a malformed entry later."""
    entries = (entry.strip().split(":") for entry in enlisted.split(","))
    return [each[1] for each in entries if len(each) == 4 and not each[0].startswith(_REMOTE)]


def has_separate_branches(context: str) -> bool:
    """The declaration is in the variant of the transaction's UUID: see docs/reference/protocol.md."""
    return context.split("-")[1][16] in "cdef"


def check_version(database: BaseDatabaseWrapper) -> None:
    """Refuses a gateway that cannot wait, at the first connection and not in the middle of some request."""
    if database.alias not in _checked:
        try:
            call(database, "catch_up", "")
        except BaseException:
            database.close()
            raise
        _checked.add(database.alias)


def catch_up(database: BaseDatabaseWrapper, seen: list[str]) -> str:
    """Returns "ok", or why the database is still behind."""
    try:
        return call(database, "catch_up", ",".join(seen))
    except OperationalError as error:
        if sqlstate(error) not in ("55000", GENERAL):
            raise
        return str(error)


def locks(database: BaseDatabaseWrapper) -> int:
    return int(run(database, _LOCKS))


def has_written(database: BaseDatabaseWrapper, only_tables: bool = False) -> bool:
    """A row lock or a GRANT shows only in the transaction's id, which `only_tables` ignores."""
    if database.vendor == "mysql":
        return bool(getattr(database, "may_have_written", True))
    kinds = "locktype = 'relation'" if only_tables else "locktype <> 'advisory'"
    ask = f"{_LOCKS} AND {kinds} AND mode <> 'RowShareLock'"
    is_open = database.connection is not None and status(database) in (Status.OPEN, Status.BUSY)
    return is_open and run(database, ask) != "0"


def _limit_connecting(database: BaseDatabaseWrapper, seconds: float) -> None:
    """Divides the time among the gateway's hosts. A shorter `connect_timeout` stays, and libpq's shortest is 2 s."""
    if database.vendor in PORTS:
        settings = database.settings_dict
        given = {**settings["OPTIONS"], **settings.get("GATEWAY", {})}
        share = seconds / len(str(given.get("hostaddr") or given.get("host")).split(","))
        limit = float(given.get("connect_timeout") or 0)
        timeout = max(2, round(min(share, limit if limit > 0 else TIMEOUT_MAX)))
        settings["OPTIONS"]["connect_timeout"] = settings.setdefault("GATEWAY", {})["connect_timeout"] = timeout


def outcome(receipt: str, *, using: str = DEFAULT_DB_ALIAS, wait: float = OUTCOME_WAIT) -> str:
    """Asks how a transaction has ended: "committed", "aborted", or another outcome of the gateway's manual.

    It asks again for `wait` seconds, while the transaction is undecided or no gateway answers.
    After "forgotten" or "heuristic" it may have committed, and another question does not help.
    """
    return ask_patiently("outcome", receipt, using, wait)


def lost_outcome(receipt: str, using: str, error: BaseException) -> str:
    """The outcome after this error of a COMMIT. A worker waits for it, and so does not wait through an outage."""
    if is_outage(error):
        return "unknown"
    return ask_patiently("outcome", receipt, using, OUTCOME_WAIT, through_outages=False)


def ask_patiently(function: str, receipt: str, using: str, wait: float, through_outages: bool = True) -> str:
    until, pause = time.monotonic() + wait, 0.01
    with closing(connections[using].copy()) as database:
        # The transaction may need all connections of the pool before it can end.
        database.settings_dict["OPTIONS"].pop("pool", None)
        while True:
            _limit_connecting(database, until - time.monotonic())
            try:
                database.ensure_connection()
                answer = call(database, function, receipt)
            except OperationalError as error:
                if is_outage(error) and not through_outages:
                    return "unknown"
                answer = "unknown"
                database.close()
            if answer not in ("pending", "unknown") or time.monotonic() >= until:
                return answer
            time.sleep(pause := min(2 * pause, 0.25))

"""Which engines can take part, and how a branch gets a connection from one."""

import time
from collections.abc import Callable
from weakref import WeakKeyDictionary

from sqlalchemy import Connection, Engine, Pool, QueuePool, exc

from . import branches, mysql
from .branches import Branch
from .errors import OTHER_DATABASES, Refused, sqlstate
from .internals import ExecutionOptions

DRIVERS = branches.DRIVERS + mysql.DRIVERS

LOGINS_MAX = 3
QUICK_FAILURE_SECONDS = 2

#: For each pool that was asked, whether it leads to a gateway.
gateways: WeakKeyDictionary[Pool, bool] = WeakKeyDictionary()


def can_take_part(engine: Engine) -> bool:
    """One for PostgreSQL that bypasses the gateway is found out only when it must enter a transaction."""
    return engine.driver in branches.DRIVERS or leads_to_gateway(engine)


def why_outside(engine: Engine) -> str:
    return "bypasses the gateway" if engine.driver in DRIVERS else f"has the driver {engine.driver}"


def leads_to_gateway(engine: Engine) -> bool:
    def ask(branch: Branch) -> None:
        # The driver's own cursor keeps the question from tests that count their statements.
        raw = branch.connection.connection
        try:
            raw.cursor().execute(mysql.PROBE.text)
            gateways[engine.pool] = True
        except Exception as error:
            if mysql.is_mysql(engine):
                mysql.note_state(error)
            if sqlstate(error)[:2] not in ("3F", "42", "HY"):
                raise
            gateways[engine.pool] = False
        raw.rollback()

    if engine.driver in DRIVERS and engine.pool not in gateways:
        open_branch(engine, {}, ask).close()
    return gateways.get(engine.pool, False)


def connect(engine: Engine, options: ExecutionOptions, begin: Callable[[Branch], object]) -> Branch:
    """Takes a connection, and runs `begin` on it. If the connection turns out to be closed, tries another one."""
    if not can_take_part(engine):
        raise Refused(
            "Pactum needs psycopg, psycopg2 or asyncpg, or for MySQL one of PyMySQL, mysqlclient, aiomysql and "
            f"asyncmy, but {engine.url} {why_outside(engine)}. {OTHER_DATABASES}"
        )
    return open_branch(engine, options, begin)


def log_in(engine: Engine) -> Connection:
    """A login that fails at once may have reached a gateway that stops, so it is tried again. A timeout is not."""
    end = time.monotonic() + QUICK_FAILURE_SECONDS
    for _ in range(LOGINS_MAX - 1):
        try:
            return engine.connect()
        except Exception as error:
            if isinstance(error, exc.TimeoutError) or time.monotonic() >= end:
                raise
    return engine.connect()


def open_branch(engine: Engine, options: ExecutionOptions, begin: Callable[[Branch], object]) -> Branch:
    # Allow enough attempts to get past closed connections. Every connection in the pool may be closed, and even a new
    # one may reach a gateway that is shutting down.
    attempts = 3
    if isinstance(engine.pool, QueuePool):
        attempts += max(engine.pool.size(), engine.pool.checkedin())

    while True:
        branch = (mysql.MysqlBranch if mysql.is_mysql(engine) else Branch)(log_in(engine))
        try:
            branch.configure(options)
            begin(branch)
            return branch
        except BaseException as error:
            state = sqlstate(error)
            is_closed = (
                isinstance(error, Exception)
                and not isinstance(error, Refused)
                and (state[:2] in ("", "08") or state == "57P01")
            )
            if is_closed:
                branch.connection.invalidate()
            branch.close()

            attempts -= 1
            if not (is_closed and attempts):
                raise

"""A branch, which is the part of a transaction in one database, and its calls to the gateway."""

from contextlib import suppress
from typing import Any
from urllib.parse import urlencode

from sqlalchemy import Engine, QueuePool, TextClause, text

from .errors import Refused, sqlstate

ENTER = text("SELECT pactum.enter(:options)")
TURN = text("SELECT pactum.turn()")
FINISH = text("SELECT pactum.finish(:branches)")
OUTCOME = text("SELECT pactum.outcome(:receipt)")

#: The name of the SQLAlchemy execution option that links a connection to its `Transaction`. Pactum's own statements set
#: the option to `None`, so that the listeners in `statements.py` ignore them.
OWNER = "pactum_transaction"
UNWATCHED = {OWNER: None}

#: The status that libpq reports for a connection without an open transaction (PQTRANS_IDLE).
IDLE = 0


class Branch:
    def __init__(self, engine: Engine) -> None:
        self.connection = engine.connect().execution_options(**UNWATCHED)
        self.driver: Any = self.connection.connection.driver_connection
        self.needs_turn = False
        #: SQLAlchemy's execution context of the running statement, or None if no statement is running.
        self.running: object = None

    def ask(self, call: TextClause, **values: object) -> Any:
        return self.connection.scalar(call, values, execution_options=UNWATCHED)

    def is_open(self) -> bool:
        """Whether the local transaction is open. Asks the driver, since SQLAlchemy misses a ROLLBACK sent as text."""
        if self.connection.closed or self.connection.invalidated:
            return False
        if self.connection.dialect.driver == "asyncpg":
            return bool(self.driver.is_in_transaction())
        return bool(self.driver.info.transaction_status != IDLE)

    def close(self) -> None:
        """Rolls back, and returns the connection to the pool. If the rollback fails, the connection is discarded."""
        is_clean = False
        try:
            with suppress(Exception):
                if not self.running:
                    self.connection.rollback()
                    is_clean = not self.is_open()
        finally:
            with suppress(Exception), self.connection:
                if not is_clean:
                    self.connection.invalidate()


def enter(engine: Engine, isolation: str | None, options: dict[str, object]) -> tuple[Branch, str]:
    """Opens a branch. Returns it with the transaction's context, the text by which others join the transaction."""
    if engine.driver not in ("psycopg", "psycopg2", "asyncpg"):
        raise Refused(f"Pactum needs the driver psycopg, psycopg2 or asyncpg, but the engine has {engine.driver}")

    # Allow enough attempts to get past closed connections. Every connection in the pool may be closed, and even a new
    # one may reach a gateway that is shutting down.
    attempts = 3
    if isinstance(engine.pool, QueuePool):
        attempts += max(engine.pool.size(), engine.pool.checkedin())
        if engine.pool.timeout() is None:
            raise Refused("give the engine a pool_timeout, or blocks could wait for each other's connections for ever")

    given = {name: value for name, value in options.items() if value is not None}
    query = urlencode(given | {"savepoints": "sa_savepoint_"})

    while True:
        branch = Branch(engine)
        try:
            if isolation:
                level: dict[str, Any] = {"isolation_level": isolation}
                branch.connection.execution_options(**level)
            return branch, branch.ask(ENTER, options=query)
        except BaseException as error:
            state = sqlstate(error)
            is_closed = isinstance(error, Exception) and (state[:2] in ("", "08") or state == "57P01")
            if is_closed:
                branch.connection.invalidate()
            branch.close()

            if state in ("3F000", "42883"):
                raise Refused(f"{engine.url} leads to PostgreSQL itself, or to a gateway older than 0.3.0") from error
            attempts -= 1
            if not (is_closed and attempts):
                raise

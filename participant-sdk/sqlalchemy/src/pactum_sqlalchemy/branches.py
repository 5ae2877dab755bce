"""A branch, which is the part of a transaction in one database, and its calls to the gateway."""

from contextlib import suppress
from typing import Any
from urllib.parse import urlencode

from sqlalchemy import Connection, TextClause, text

from .errors import OTHER_DATABASES, Refused, sqlstate
from .internals import ExecutionOptions

DRIVERS = "psycopg", "psycopg2", "asyncpg"

ENTER = text("SELECT pactum.enter(:options)")
TURN = text("SELECT pactum.turn()")
FINISH = text("SELECT pactum.finish(:branches)")
READ_ONLY = text("SET TRANSACTION READ ONLY")
OUTCOME = text("SELECT pactum.outcome(:receipt)")

#: Begins a local transaction, and so finds a closed connection while it can still be replaced. It takes no snapshot.
BEGIN = text("SHOW transaction_isolation")

#: The name of the SQLAlchemy execution option that links a connection to its `Transaction`. Pactum's own statements set
#: the option to `None`, so that the listeners in `statements.py` ignore them.
OWNER = "pactum_transaction"
UNWATCHED = {OWNER: None}

#: The gateway would not recognise its calls inside a server-side cursor.
OWN_CALL: dict[str, Any] = {**UNWATCHED, "stream_results": False, "yield_per": None}

#: The status that libpq reports for a connection without an open transaction (PQTRANS_IDLE).
IDLE = 0


class Branch:
    def __init__(self, connection: Connection) -> None:
        self.connection = connection.execution_options(**UNWATCHED)
        self.driver: Any = self.connection.connection.driver_connection
        self.needs_turn = False
        #: SQLAlchemy's execution context of the running statement, or None if no statement is running.
        self.running: object = None
        #: Whether a statement other than a `select()` has run. A called service resets this for each session.
        self.may_have_written = False
        #: Whether a server-side cursor was opened, which fetches unseen. A called service resets this too.
        self.has_cursor = False
        #: The savepoints that cover this connection alone, and whether there was work elsewhere since.
        self.lone_savepoints: dict[str, bool] = {}

    def ask(self, call: TextClause, **values: object) -> Any:
        return self.connection.scalar(call, values, execution_options=OWN_CALL)

    def begin(self) -> None:
        """Begins an ordinary local transaction."""
        self.ask(BEGIN)

    def enter(self, options: dict[str, object]) -> str:
        """Makes the local transaction a part of a global one. Returns the context, by which others join it."""
        given = {name: value for name, value in options.items() if value is not None}
        try:
            return str(self.ask(ENTER, options=urlencode(given | {"savepoints": "sa_savepoint_"})))
        except Exception as error:
            problems = dict.fromkeys(("3F000", "42883"), "leads to PostgreSQL itself")
            if problem := (problems | {"25P01": "uses AUTOCOMMIT"}).get(sqlstate(error)):
                raise self.unfit(problem) from error
            raise

    def announce(self, helper: str) -> None:
        """Tells the gateway to which helper's transaction the next statements belong."""
        if self.connection.dialect.driver in DRIVERS:
            self.ask(text(f"/*pactum_helper={helper}*/ SHOW transaction_read_only"))

    def make_read_only(self) -> None:
        """It lasts until the end of the newest savepoint."""
        self.connection.execute(READ_ONLY, execution_options=OWN_CALL)

    def unfit(self, problem: str) -> Refused:
        return Refused(f"{self.connection.engine.url} {problem}. {OTHER_DATABASES}")

    def configure(self, options: ExecutionOptions) -> None:
        """Applies SQLAlchemy's execution options. It refuses another isolation level once the branch has begun."""
        present = self.connection.get_execution_options()
        if changed := {name: value for name, value in options.items() if present.get(name) != value}:
            self.connection.execution_options(**changed)

    def commit(self) -> None:
        self.connection.commit()

    def is_open(self) -> bool:
        """Whether the local transaction is open. Asks the driver, since SQLAlchemy misses a ROLLBACK sent as text."""
        if self.connection.closed or self.connection.invalidated:
            return False
        if self.connection.dialect.driver == "asyncpg":
            return bool(self.driver.is_in_transaction())
        return bool(self.driver.info.transaction_status != IDLE)

    def close(self) -> None:
        """Rolls back, and returns the connection to the pool. If the rollback fails, the connection is discarded."""
        if self.connection.closed:
            return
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

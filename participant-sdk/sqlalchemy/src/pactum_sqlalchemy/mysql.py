"""A branch in MySQL or MariaDB. There `pactum.enter` begins the local transaction, and another call ends it."""

import re
from contextlib import suppress
from typing import Any

from sqlalchemy import Connection, Engine, TextClause, text

from .branches import Branch
from .errors import STATE, Aborted, Refused, sqlstate

DRIVERS = "pymysql", "mysqldb", "aiomysql", "asyncmy"

#: The gateway answers this itself. A server without a gateway refuses it.
PROBE = text("SELECT pactum.catch_up('')")
COMMIT = text("SELECT pactum.commit()")
READ_ONLY = text("SET TRANSACTION READ ONLY")

#: Printable ASCII without quotes and backslashes.
ARGUMENT = re.compile(r"[ !#-&(-\[\]-~]*")

#: The key in a connection's `info` for the `id` of its branch, while the gateway may have that. A reference would keep
#: a session that was never closed from being collected.
ENTERED = "pactum_branch"

#: These drivers tell only the number of an error. 1020 is MariaDB's conflict of two writers.
STATES = {1020: "40001", 1213: "40001", 1402: "40000", 1180: "08007", 1400: "25001", 1053: "57P01", 1927: "08006"}
#: The errors of the driver itself, and the server's last word to an idle session.
LOST = *range(2000, 3000), 0, 4031

NOT_DECLARED = (
    "MySQL cannot add a running transaction to a global one: call declare_global(session) before its first statement, "
    "or give commit_together() always_global=True"
)


def is_mysql(engine: Engine) -> bool:
    return engine.dialect.name in ("mysql", "mariadb")


def note_state(error: BaseException) -> None:
    """Gives an error of the driver the SQLSTATE by which this package tells errors apart."""
    number = error.args[0] if error.args else None
    vars(error)[STATE] = STATES.get(number, "HY000") if isinstance(number, int) and number not in LOST else ""


def before_rollback(connection: Connection) -> None:
    """The server refuses a ROLLBACK in a branch. SQLAlchemy also sends one by itself, after a failed flush."""
    if not (connection.closed or connection.invalidated) and connection.info.pop(ENTERED, None):
        # After an error, the ROLLBACK fails too, and SQLAlchemy discards the connection.
        with suppress(Exception):
            cursor = connection.connection.cursor()
            cursor.execute("SELECT pactum.roll_back()")
            cursor.close()


class MysqlBranch(Branch):
    #: A conflict, after which the server has rolled back the work so far. The next statement would begin anew.
    conflict: BaseException | None = None

    def ask(self, call: TextClause, **values: object) -> Any:
        """The gateway knows no escapes. An argument may come from another service, and a valid one needs none."""
        if not all(ARGUMENT.fullmatch(str(value)) for value in values.values()):
            raise Aborted("the transaction has aborted: a service's pactum-enlisted is invalid")
        return super().ask(call, **values)

    def begin(self) -> None:
        self.ask(PROBE)

    def enter(self, options: dict[str, object]) -> str:
        if self.conflict:
            raise Aborted(f"the transaction has aborted: {self.conflict}", is_conflict=True)
        driver: Any = self.driver
        if driver.get_autocommit():
            raise self.unfit("uses AUTOCOMMIT")
        if self.connection.get_execution_options().get("postgresql_readonly") and not self.connection.in_transaction():
            self.connection.execute(READ_ONLY)

        self.connection.info[ENTERED] = id(self)
        try:
            return super().enter(options)
        except Exception as error:
            if sqlstate(error) == "25001":
                raise Refused(NOT_DECLARED) from error
            raise

    def commit(self) -> None:
        if not self.is_open():
            return super().commit()
        self.ask(COMMIT)
        del self.connection.info[ENTERED]
        # This only tells SQLAlchemy and its listeners. A gateway that stops may have closed the connection already.
        with suppress(Exception):
            super().commit()

    def is_open(self) -> bool:
        """Whether the connection is in its branch. The server refuses every end by hand."""
        connection = self.connection
        return not (connection.closed or connection.invalidated) and connection.info.get(ENTERED) == id(self)

"""Runs SQL in tests with psycopg. No other module of this package needs more than the standard library."""

import os
import threading
from typing import Any

import psycopg

from .resources import cleanup
from .waiting import LIMIT

Connection = psycopg.Connection[tuple[Any, ...]]

# Remove the PG* environment variables, because they could make psycopg connect to other servers than the test's.
for _name in [name for name in os.environ if name.startswith("PG")]:
    del os.environ[_name]


def open_connection(url: str) -> Connection:
    """Opens a connection in autocommit mode."""
    return psycopg.connect(url, autocommit=True, connect_timeout=LIMIT, gssencmode="disable", sslmode="disable")


def value(connection: Connection, statement: str, *arguments: object) -> Any:
    """Returns the first column of a query's first row."""
    return connection.execute(statement, arguments or None).fetchall()[0][0]


class Session:
    """A database connection that the threads of a test share.

    Sharing saves time, because opening a connection takes ten times as long as running a statement.
    """

    def __init__(self, url: str) -> None:
        self.url = url
        self._connection: Connection | None = None
        self._lock = threading.Lock()
        cleanup.callback(self.close)

    def sql(self, statement: str) -> list[Any]:
        """Runs a statement, and returns the first column of its rows.

        Before that, this method reopens a lost connection, and resets the role and the settings that earlier statements
        have changed.
        """
        with self._lock:
            if self._connection is None or self._connection.closed:
                self._connection = open_connection(self.url)
            self._connection.execute("RESET ROLE; RESET ALL", prepare=False)
            cursor = self._connection.execute(statement, prepare=False)
            return [row[0] for row in cursor] if cursor.description else []

    def prepared(self) -> list[str]:
        """The names of the prepared transactions in this session's database."""
        return self.sql("SELECT gid FROM pg_prepared_xacts WHERE database = current_database()")

    def close(self) -> None:
        with self._lock:
            if self._connection is not None:
                self._connection.close()

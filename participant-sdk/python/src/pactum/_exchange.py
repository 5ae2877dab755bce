"""The statements that each branch needs. They go to libpq as one message, which costs much less than a cursor."""

import time
from collections.abc import Generator
from typing import Any

import psycopg
from psycopg import pq, waiting

#: How often the time limit is looked at.
_PERIOD = 0.25

Results = list[pq.abc.PGresult]


def literal(text: str) -> str:
    """Quotes a text, in a way that has the same meaning with all settings."""
    return ("E'" if "\\" in text else "'") + text.replace("\\", "\\\\").replace("'", "''") + "'"


def row_of(result: pq.abc.PGresult) -> list[str]:
    """The first row, as texts. NULL is empty."""
    return [(result.get_value(0, column) or b"").decode("latin-1") for column in range(result.nfields)]


def exchange(connection: psycopg.BaseConnection[Any], query: str, seconds: float) -> Results:
    """Returns the result of each statement. After an error the connection may be busy: close it."""
    return waiting.wait(_steps(connection, query, seconds), connection.pgconn.socket, _PERIOD)


async def exchange_async(connection: psycopg.BaseConnection[Any], query: str, seconds: float) -> Results:
    """The same in an event loop."""
    return await waiting.wait_async(_steps(connection, query, seconds), connection.pgconn.socket, _PERIOD)


def _steps(connection: psycopg.BaseConnection[Any], query: str, seconds: float) -> Generator[Any, Any, Results]:
    pgconn, until = connection.pgconn, time.monotonic() + seconds
    pgconn.send_query(query.encode("ascii" if query.isascii() else connection.info.encoding))
    results: Results = []
    sending = pgconn.flush()
    while True:
        if (yield waiting.Wait.RW if sending else waiting.Wait.R):
            try:
                pgconn.consume_input()
            except psycopg.OperationalError:
                _raise_error(connection, results)  # The server may have said why it closes the connection.
                raise
            sending = sending and pgconn.flush()
        while not pgconn.is_busy():
            if (result := pgconn.get_result()) is None:
                _raise_error(connection, results)
                return results
            results.append(result)
        # In each turn: some versions of psycopg call a socket ready when the period is over.
        if time.monotonic() > until:
            raise psycopg.OperationalError(f"the database did not answer within {seconds:.1f} s")


def _raise_error(connection: psycopg.BaseConnection[Any], results: Results) -> None:
    for result in results:
        if result.status == pq.ExecStatus.FATAL_ERROR:
            raise psycopg.errors.error_from_result(result, connection.info.encoding)

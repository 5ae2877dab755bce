"""Tracks whether a database is known to be down, so that requests can fail fast.

`_pings` detects the outages. An outage only decides whether a request waits or fails, so a false alarm makes requests
fail, but never affects data.
"""

import asyncio
import contextlib
import socket
import threading
import time
import weakref
from collections.abc import Callable
from typing import Any

import psycopg

from ._failures import Failures

#: How many seconds a ping may take before the database counts as not answering (see `is_silent`).
PING_USUAL = 0.5
_LOOK_AGAIN = 0.01


def name_outage(error: BaseException, outage: str) -> None:
    """Prefixes the error's message with the outage. The error keeps its class, since programs may catch it."""
    if outage not in str(error):
        error.args = (f"{outage} ({error})",)


class Availability:
    """Whether one database is down, and which connections to it requests are using."""

    def __init__(self) -> None:
        #: A message that names the database and its problem. It is empty until pings have failed for longer than the
        #: patience, which is the time for which requests wait out an outage.
        self.outage = ""
        #: Whether pings get no answer at all, as opposed to being refused.
        self.is_silent = False
        self.failed_pings = 0
        self.failures = Failures()
        #: True from the start of an outage until the service's connection pool hands out a connection again. That can
        #: be long after the outage, because the pool pauses longer and longer between its attempts to reconnect.
        self.is_pool_away = False
        self.waiting_for_pool = threading.Lock()
        self.ping_wanted = threading.Event()
        self._lock = threading.Lock()
        self._uses: weakref.WeakSet[Use] = weakref.WeakSet()

    async def check(self, *, in_loop: bool) -> None:
        """Raises if the database is down.

        If the database refuses connections, this first waits for a fresh ping, since the database may be back.
        """
        # Wait for two more failed pings, because the first of them may have begun before this call.
        enough = self.failed_pings + 2
        while outage := self.outage:
            if self.is_silent or self.failed_pings >= enough:
                raise psycopg.OperationalError(outage)
            self.ping_wanted.set()
            if in_loop:
                await asyncio.sleep(_LOOK_AGAIN)
            else:
                time.sleep(_LOOK_AGAIN)

    def use(self, connection: psycopg.BaseConnection[Any]) -> Use:
        """Registers a connection as in use, so that an outage interrupts it until `Use.end` is called."""
        use = Use(connection)
        with self._lock:
            self._uses.add(use)
        return use

    def uses(self) -> list[Use]:
        with self._lock:
            return [use for use in self._uses if use.is_open]


class Use:
    """A request's use of a connection. Other threads can interrupt the request through this object."""

    def __init__(self, connection: psycopg.BaseConnection[Any]) -> None:
        self.since, self._driver = time.monotonic(), connection.pgconn
        #: The message of the outage that has interrupted this use of the connection. It is empty if there was none.
        self.outage = ""
        #: The pid of the server process, and a function that cancels its statement. This is set only if the connection
        #: can wait for a lock.
        self.waiter: tuple[int, Callable[[str], object]] | None = None
        self._lock = threading.Lock()
        # Duplicate the socket, because libpq may close its descriptor and another socket may get the same number.
        self._socket = socket.fromfd(connection.fileno(), socket.AF_INET, socket.SOCK_STREAM)
        self._close = weakref.finalize(self, self._socket.close)

    @property
    def is_open(self) -> bool:
        return self._close.alive

    def cut(self, outage: str) -> None:
        """If a statement is running, shuts the socket down, so that it fails even if the server hangs."""
        with self._lock, contextlib.suppress(OSError):
            if self._driver.transaction_status == psycopg.pq.TransactionStatus.ACTIVE:
                self._socket.shutdown(socket.SHUT_RDWR)
                self.outage = outage

    def cancel(self, outage: str) -> None:
        """Asks the server to cancel the running statement."""
        with self._lock:
            if (waiter := self.waiter) is None:
                return
            self.outage = outage
        waiter[1](outage)

    def explain(self, error: BaseException) -> None:
        """Adds the outage's message to an error that was raised because the outage interrupted this connection."""
        with self._lock:
            name_outage(error, self.outage)

    def end(self) -> bool:
        """Ends the use. Returns whether the connection was not interrupted, and so can be used again."""
        with self._lock:
            self._close()
            self.waiter = None
            return not self.outage

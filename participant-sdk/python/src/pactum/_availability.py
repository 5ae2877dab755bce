"""Whether a database is known to be down, for the requests that need it. `_pings` finds that out.

An outage chooses only between waiting and an error. So a wrong one costs requests, and never rows.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import threading
import time
import weakref
from collections.abc import Callable
from typing import Any

import psycopg

from ._series import Series

#: How long a ping may take before the database counts as silent.
PING_USUAL = 0.5
_LOOK_AGAIN = 0.01


def name_outage(error: BaseException, outage: str) -> None:
    """Puts the outage before the message. The error keeps its class, which programs may catch."""
    if outage not in str(error):
        error.args = (f"{outage} ({error})",)


class Availability:
    """The state of one database, and the connections that requests hold there."""

    def __init__(self) -> None:
        #: Set once the patience is over. It names the database and its problem.
        self.outage = ""
        #: Whether pings hang, as opposed to being refused.
        self.is_silent = False
        self.failed_pings = 0
        self.failures = Series()
        #: Whether the pool has given no connection since an outage. Its pauses between attempts grow with the outage.
        self.is_pool_away = False
        self.waiting_for_pool = threading.Lock()
        self.ping_wanted = threading.Event()
        self._lock = threading.Lock()
        self._uses: weakref.WeakSet[Use] = weakref.WeakSet()

    async def check(self, *, in_loop: bool) -> None:
        """Raises if the database is down. One that refuses is tried again first, since it may be back."""
        # The next ping to fail may have begun before this call.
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
        """Until the use ends, an outage breaks this connection."""
        use = Use(connection)
        with self._lock:
            self._uses.add(use)
        return use

    def uses(self) -> list[Use]:
        with self._lock:
            return [use for use in self._uses if use.is_open]


class Use:
    """A request's hold on a connection."""

    def __init__(self, connection: psycopg.BaseConnection[Any]) -> None:
        self.since = time.monotonic()
        #: The outage that has interrupted it.
        self.outage = ""
        #: The server's process, and what cancels its statement. Only a use that can wait for a lock has them.
        self.waiter: tuple[int, Callable[[str], object]] | None = None
        self._lock = threading.Lock()
        # A copy, because libpq may close its socket, and another one may get the number.
        self._socket = socket.fromfd(connection.fileno(), socket.AF_INET, socket.SOCK_STREAM)
        self._close = weakref.finalize(self, self._socket.close)

    @property
    def is_open(self) -> bool:
        return self._close.alive

    def cut(self, outage: str) -> None:
        """Ends the running statement and all later ones, without the server's help."""
        with self._lock, contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
            self.outage = outage

    def cancel(self, outage: str) -> None:
        """Has the server end the running statement."""
        with self._lock:
            if (waiter := self.waiter) is None:
                return
            self.outage = outage
        waiter[1](outage)

    def explain(self, error: BaseException) -> None:
        """Adds the outage to an error that it has caused."""
        with self._lock:
            name_outage(error, self.outage)

    def end(self) -> bool:
        """Returns whether the connection was left alone, so that it can be used again."""
        with self._lock:
            self._close()
            self.waiter = None
            return not self.outage

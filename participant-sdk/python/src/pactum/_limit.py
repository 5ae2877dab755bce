"""A time limit for the answer of a database. psycopg has none, and a firewall may drop a connection without a sign."""

import contextlib
import os
import socket
import threading
import time
from collections.abc import Iterator
from typing import Any

import psycopg

from ._threads import keep_running

#: How often the limits are looked at.
_PERIOD = 0.25


class _Watch:
    """Shuts sockets down when their time is over. Its thread runs only while there are some."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self._lock = threading.Lock()
        self._sockets: dict[socket.socket, float] = {}
        self._runs = False

    def add(self, watched: socket.socket, seconds: float) -> None:
        with self._lock:
            self._sockets[watched] = time.monotonic() + seconds
            if not self._runs:
                keep_running("pactum-limits", self._run)
                self._runs = True

    def remove(self, watched: socket.socket) -> bool:
        """Returns whether that was in time."""
        with self._lock:
            return self._sockets.pop(watched, None) is not None

    def _run(self) -> None:
        while True:
            time.sleep(_PERIOD)
            with self._lock:
                for late in [watched for watched, until in self._sockets.items() if until < time.monotonic()]:
                    del self._sockets[late]
                    with contextlib.suppress(OSError):
                        late.shutdown(socket.SHUT_RDWR)
                if not self._sockets:
                    self._runs = False
                    return


_watch = _Watch()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_watch.reset)


@contextlib.contextmanager
def limited(connection: psycopg.BaseConnection[Any], seconds: float) -> Iterator[None]:
    """Breaks the connection if the block takes longer. It is then not known what the server has done."""
    # A copy, because libpq may close its socket, and another one may get the number.
    with socket.fromfd(connection.fileno(), socket.AF_INET, socket.SOCK_STREAM) as watched:
        _watch.add(watched, seconds)
        try:
            yield
        except psycopg.OperationalError:
            if _watch.remove(watched):
                raise
            raise psycopg.OperationalError(f"the database did not answer within {seconds:.1f} s") from None
        finally:
            _watch.remove(watched)

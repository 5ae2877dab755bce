"""Time limits. psycopg has none for the answer of a database, and a firewall may drop a connection without a sign."""

import contextlib
import os
import socket
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import psycopg

from ._threads import keep_running

#: How often the limits are looked at.
_PERIOD = 0.25


class _Alarms:
    """Calls functions when their time has come. They must not block. Its thread runs only while there are some."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self._lock = threading.Lock()
        self._due: dict[object, tuple[float, Callable[[], object]]] = {}
        self._runs = False

    def add(self, key: object, seconds: float, action: Callable[[], object]) -> None:
        with self._lock:
            self._due[key] = time.monotonic() + seconds, action
            if not self._runs:
                keep_running("pactum-limits", self._run)
                self._runs = True

    def remove(self, key: object) -> bool:
        """Returns whether that was in time."""
        with self._lock:
            return self._due.pop(key, None) is not None

    def _run(self) -> None:
        while True:
            time.sleep(_PERIOD)
            with self._lock:
                for key in [key for key, (until, _) in self._due.items() if until < time.monotonic()]:
                    with contextlib.suppress(OSError):  # A socket may be closed already.
                        self._due.pop(key)[1]()
                if not self._due:
                    self._runs = False
                    return


alarms = _Alarms()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=alarms.reset)


@contextlib.contextmanager
def limited(connection: psycopg.BaseConnection[Any], seconds: float) -> Iterator[None]:
    """Breaks the connection if the block takes longer. It is then not known what the server has done."""
    # A copy, because libpq may close its socket, and another one may get the number.
    with socket.fromfd(connection.fileno(), socket.AF_INET, socket.SOCK_STREAM) as watched:
        alarms.add(watched, seconds, lambda: watched.shutdown(socket.SHUT_RDWR))
        try:
            yield
        except psycopg.OperationalError:
            if alarms.remove(watched):
                raise
            raise psycopg.OperationalError(f"the database did not answer within {seconds:.1f} s") from None
        finally:
            alarms.remove(watched)

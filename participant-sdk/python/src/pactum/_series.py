"""Notices when branches keep failing because of the database server, for example because its disk is full.

Coordinators cannot notice this, because the application aborts after such an error, before any vote. The Rust SDK has
the same rule, in `failures.rs` and `sqlstate.rs` of the crate pactum-guards.
"""

from __future__ import annotations

import threading
import time

import psycopg

from ._channel import short

#: For how many seconds after its last failure a series of failures is remembered: `CURED` if a branch has succeeded
#: since, and otherwise `KEPT`.
CURED, KEPT = 20.0, 900.0
_FAILURES_MIN = 3

#: The SQLSTATEs of a server that is out of resources or damaged. The other codes of the same classes are left out,
#: because an application can cause them.
_OF_SERVER = frozenset({"53000", "53100", "53200", "53300", "58000", "58030", "XX001", "XX002"})


class Series:
    """The current series of failures in one database."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._count, self._message, self._last_at, self._is_cured = 0, "", 0.0, False

    def note_statement(self, error: BaseException | None) -> None:
        """Counts a statement's error if it was caused by the state of the server."""
        if isinstance(error, psycopg.Error) and error.sqlstate in _OF_SERVER:
            self.note(f"{error.diag.message_primary} (SQLSTATE {error.sqlstate})")

    def note(self, message: str) -> None:
        with self._lock:
            self._count = 1 if self._is_over() else self._count + 1
            self._message, self._last_at, self._is_cured = short(message), time.monotonic(), False

    def note_success(self) -> None:
        self._is_cured = True

    def clear(self) -> None:
        with self._lock:
            self._count = 0

    def problem(self) -> str:
        """Describes the series if it is long and recent enough to be a problem. Otherwise returns an empty string."""
        with self._lock:
            is_problem = self._count >= _FAILURES_MIN and not self._is_over()
            return f"transactions keep failing there: {self._message}" if is_problem else ""

    def _is_over(self) -> bool:
        return time.monotonic() - self._last_at >= (CURED if self._is_cured else KEPT)

"""Notices when branches keep failing in a database, for example because its disk is full.

Coordinators cannot notice this, because the application aborts after such an error, before any vote. The Rust SDK has
the same rule, in `failures.rs` of the crate pactum-guards.
"""

from __future__ import annotations

import threading
import time

import psycopg

from ._channel import short

#: A series ends `CURED` seconds after a grave failure if a branch has committed since, and otherwise after `KEPT`.
#: Other failures count if they go on for `SPAN` seconds without a commit, and end after six times as long a pause.
CURED, KEPT, SPAN = 20.0, 900.0, 10.0
_FAILURES_MIN = 3

#: The SQLSTATEs of a server that is exhausted or damaged, and those that are an answer about the request's data.
_GRAVE = frozenset({"53000", "53100", "53200", "53300", "58000", "58030", "XX001", "XX002"})
_ABOUT_DATA = "22", "23", "25P02", "40", "P0"


class Series:
    """The current series of failures in one database."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._count, self._message, self._grave = 0, "", 0
        self.last_commit = self._first_at = self._last_at = float("-inf")
        self._is_told = False

    def note(self, error: BaseException | None) -> None:
        if not isinstance(error, psycopg.Error) or (error.sqlstate or "").startswith(_ABOUT_DATA):
            return
        with self._lock:
            if self._is_over():
                self._count, self._grave, self._first_at = 0, 0, time.monotonic()
            self._count, self._last_at = self._count + 1, time.monotonic()
            self._grave = self._grave + 1 if error.sqlstate in _GRAVE else 0
            self._message = short(
                f"{error.diag.message_primary} (SQLSTATE {error.sqlstate})" if error.sqlstate else error
            )

    def take_first(self) -> str:
        """Returns a failure once, if this process has never committed here. Otherwise returns an empty string."""
        with self._lock:
            is_due = self._count > 0 and self.last_commit == float("-inf") and not self._is_told
            self._is_told |= is_due
            return self._message if is_due else ""

    def clear(self) -> None:
        self._last_at = float("-inf")

    def problem(self) -> str:
        """Describes the series if it is long and recent enough to be a problem. Otherwise returns an empty string."""
        with self._lock:
            has_lasted = self._grave >= _FAILURES_MIN or self._last_at - self._first_at >= SPAN
            is_problem = self._count >= _FAILURES_MIN and has_lasted and not self._is_over()
            return f"transactions keep failing there: {self._message}" if is_problem else ""

    def _is_over(self) -> bool:
        is_cured, pause = self.last_commit > self._last_at, time.monotonic() - self._last_at
        return pause >= (CURED if is_cured else KEPT) if self._grave else is_cured or pause >= 6 * SPAN

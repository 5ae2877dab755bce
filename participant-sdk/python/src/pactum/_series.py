"""Notices that branches keep failing because of their database's server, as when its disk is full.

The application aborts after such an error, so no coordinator sees it as a vote. The rule is that of the Rust SDK, in
`failures.rs` and `sqlstate.rs` of the crate pactum-guards.
"""

from __future__ import annotations

import threading
import time

import psycopg

from ._channel import short

#: How long a series lasts after its last failure, if a branch has succeeded since, and if none has.
CURED, KEPT = 20.0, 900.0
_FAILURES_MIN = 3

#: The codes of a server that is exhausted or damaged. An application can cause the other codes of these classes.
_OF_SERVER = frozenset({"53000", "53100", "53200", "53300", "58000", "58030", "XX001", "XX002"})


class Series:
    """The latest failures at one database."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._count, self._message, self._last_at, self._is_cured = 0, "", 0.0, False

    def note_statement(self, error: BaseException | None) -> None:
        """Counts the error of a statement if the state of the server has caused it."""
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
        """Describes the failures. The text is empty unless they are a problem."""
        with self._lock:
            is_problem = self._count >= _FAILURES_MIN and not self._is_over()
            return f"transactions keep failing there: {self._message}" if is_problem else ""

    def _is_over(self) -> bool:
        return time.monotonic() - self._last_at >= (CURED if self._is_cured else KEPT)

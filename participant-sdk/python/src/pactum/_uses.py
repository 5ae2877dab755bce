"""What a transaction has used since it last caught up in each database. This decides when it must catch up again."""

from __future__ import annotations

import threading
from typing import NamedTuple


class Used(NamedTuple):
    """Where a program may have seen a part of another transaction."""

    databases: frozenset[str]
    #: Whether the program may have used further databases, as it does through another service.
    has_unnamed: bool


class Uses:
    """The uses of one context, which any thread may note. A moment is the number of uses so far."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self.moment = 0
        #: The moment of the last use of each database, and of any other service.
        self._databases: dict[str, int] = {}
        self._service = 0
        #: The calls without a response. Such a call can fail at any time, and the SDK is not told.
        self._open_calls = 0
        #: For each database, the moment at which its last successful catch-up began.
        self._caught_up: dict[str, int] = {}

    def note_database(self, database: str) -> None:
        """Notes that a statement begins or ends."""
        with self._lock:
            self.moment += 1
            self._databases[database] = self.moment

    def note_service(self, open_calls: int) -> None:
        """Notes that a request has arrived, or that a call begins or returns."""
        with self._lock:
            self.moment += 1
            self._service, self._open_calls = self.moment, open_calls

    def note_caught_up(self, database: str, moment: int) -> None:
        with self._lock:
            self._caught_up[database] = max(moment, self._caught_up.get(database, 0))

    def since_caught_up(self, database: str) -> Used | None:
        """Returns `None` if a statement in this database need not wait."""
        with self._lock:
            since = self._caught_up.get(database, 0)
            others = [name for name, moment in self._databases.items() if moment > since and name != database]
            has_service = self._service > since or self._open_calls > 0
        return Used(frozenset(others), has_service) if others or has_service else None

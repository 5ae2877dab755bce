"""Records which databases and services a transaction has used, to decide when it must catch up.

To *catch up* is to wait until a database shows the commits that the transaction may have seen elsewhere. A transaction
must catch up in a database if it has used another database or a service since it last caught up there.
"""

import threading
from typing import NamedTuple


class Used(NamedTuple):
    """The databases that a program has used, and in which it may have seen a part of another transaction."""

    databases: frozenset[str]
    #: Whether the program may also have used databases whose names we do not know, for example through a service.
    has_unnamed: bool


class Uses:
    """Records each use of a database or a service by one `Context` of a transaction. Any thread may record a use.

    Time is logical here: a *moment* is the number of uses that have been recorded so far.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self.moment = 0
        #: False if the program has said that it needs no wait.
        self.has_waiting_rule = True
        #: The moment of the last use of each database. `_service` is the moment of the last use of any other service.
        self._databases: dict[str, int] = {}
        self._service = 0
        #: How many calls to services have no response yet. Such a call can fail at any time without the SDK being told,
        #: so it counts as a use for as long as it is open.
        self._open_calls = 0
        #: For each database, the moment at which its last successful catch-up began.
        self._caught_up: dict[str, int] = {}

    def note_database(self, database: str) -> None:
        """Records a use of the database. This is called when a statement begins, and when it ends."""
        with self._lock:
            self.moment += 1
            self._databases[database] = self.moment

    def note_service(self, open_calls: int) -> None:
        """Notes that a request has arrived from a service, or that a call to a service begins or returns."""
        with self._lock:
            self.moment += 1
            self._service, self._open_calls = self.moment, open_calls

    def note_caught_up(self, database: str, moment: int) -> None:
        with self._lock:
            self._caught_up[database] = max(moment, self._caught_up.get(database, 0))

    def since_caught_up(self, database: str) -> Used | None:
        """Returns what else was used since the last catch-up in this database, or None if there is no need to wait."""
        with self._lock:
            since = self._caught_up.get(database, 0)
            others = [name for name, moment in self._databases.items() if moment > since and name != database]
            has_service = self._service > since or self._open_calls > 0
        return Used(frozenset(others), has_service) if self.has_waiting_rule and (others or has_service) else None

"""Remembers the last commits at a database, to notice if a failover has lost them (docs/evidence/failures.md, D19)."""

import threading
from collections import deque
from collections.abc import Collection

from .v1.types_pb2 import Evidence

#: How many commits are remembered of each server. A server loses its newest ones, so one would show a loss.
COMMITS_MAX = 1024

#: Of how many servers. Each start of a server counts as another one.
_SERVERS_MAX = 4

#: In how many scans a loss is reported. No coordinator acknowledges the report.
_REPORTS = 3


class Commits:
    """The last commits of a database, and those that are known to be lost."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        #: By the place of the session, so that the commits at a new primary do not push out those that it lacks.
        self._servers: dict[str, deque[tuple[str, Evidence]]] = {}
        #: With the number of reports that are still to be sent.
        self._lost: dict[str, int] = {}

    def remember(self, place: str, name: str, evidence: Evidence) -> None:
        """Notes that a session at `place` has committed this execution."""
        # A copy, since a part of a message keeps the whole one alive.
        commit = (name, Evidence(execution=evidence.execution, anchor=evidence.anchor))
        with self._lock:
            if place not in self._servers:
                if len(self._servers) >= _SERVERS_MAX:
                    del self._servers[next(iter(self._servers))]
                self._servers[place] = deque(maxlen=COMMITS_MAX)
            self._servers[place].append(commit)

    def not_at(self, place: str) -> dict[str, Evidence]:
        """Those that were committed at other places only."""
        with self._lock:
            found = dict(commit for other, commits in self._servers.items() if other != place for commit in commits)
            for name, _ in self._servers.get(place, ()) if found else ():
                found.pop(name, None)
        return found

    def settle(self, known: Collection[str], lost: Collection[str]) -> None:
        """Forgets commits whose fate is known."""
        with self._lock:
            for place, commits in self._servers.items():
                self._servers[place] = deque((one for one in commits if one[0] not in known), COMMITS_MAX)
            self._lost |= dict.fromkeys(lost, _REPORTS)

    def reports(self) -> list[str]:
        """The lost ones that are to be reported now."""
        with self._lock:
            names, self._lost = list(self._lost), {name: left - 1 for name, left in self._lost.items() if left > 1}
        return names

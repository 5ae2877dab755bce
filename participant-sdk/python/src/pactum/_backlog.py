"""The prepared branches of one database that are decided, or may be. Programs that catch up wait for these branches.

One thread lists them on the database's own connections. So a listing leaves the program's local transaction and pool
alone, and the program can stop waiting for a silent server.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Mapping
from concurrent.futures import Future
from typing import TYPE_CHECKING, NamedTuple

from ._decisions import ANSWER_WAIT, Decided
from ._postgres import _NAME, branch_of
from ._threads import Threads
from .v1.types_pb2 import TransactionId

if TYPE_CHECKING:
    from ._participant import Participant, Resource

#: A decided branch usually ends within this time. Only afterwards are the costly questions about it asked.
LINGERS = 0.05


class Entry(NamedTuple):
    """A prepared branch."""

    id: TransactionId
    decided: Decided
    #: When this process first found the branch in its present state: committed, or unclear.
    since: float

    @property
    def age(self) -> float:
        return time.monotonic() - self.since

    @property
    def lingers(self) -> bool:
        return self.age >= LINGERS

    @property
    def lacks_branches(self) -> bool:
        return not self.decided.doubt and not self.decided.branches

    @property
    def lacks_record(self) -> bool:
        """Whether the log answers, but will probably never name the branches."""
        return self.decided.may_be_lost or (self.lacks_branches and self.age >= ANSWER_WAIT)


#: The key is the name under which a branch is prepared.
Entries = Mapping[str, Entry]


class Backlog:
    """Lets the programs of one process share their listings, and what they have learnt of each commit."""

    def __init__(self, participant: Participant, database: Resource) -> None:
        self._participant, self._database = participant, database
        self.thread = Threads(1, "pactum-backlog")
        self._lock = threading.Lock()
        #: The look that has not begun yet. A look that has begun may be too old for a new caller.
        self._next: Future[Entries] | None = None
        self._next_finds_new = False
        self._entries: Entries = {}

    def look(self, *, finds_new: bool) -> Future[Entries]:
        """Gives the entries at some moment after this call. Without `finds_new`, it may only renew earlier entries."""
        with self._lock:
            self._next = self._next or self.thread.submit(self._look)
            self._next_finds_new |= finds_new
            return self._next

    def _look(self) -> Entries:
        with self._lock:
            finds_new, self._next, self._next_finds_new = self._next_finds_new, None, False

        names = self._list()
        known = {name: self._entries[name] for name in names if name in self._entries}
        ids = {name: branch_of(name)[0] for name in (names if finds_new else known)}

        incomplete = {name for name, entry in known.items() if entry.lacks_branches and entry.lingers}
        commits = {name for name, entry in known.items() if not entry.decided.doubt}
        asked = {id.gid: id for name, id in ids.items() if name in incomplete or name not in commits}
        answers = self._participant.decisions.decided(list(asked.values()), with_branches=bool(incomplete))

        renewed = {name: _renew(id, known.get(name), answers.get(id.gid)) for name, id in ids.items()}
        self._entries = {name: entry for name, entry in renewed.items() if entry is not None}
        return self._entries

    def _list(self) -> list[str]:
        """Leaves out the branches of other clusters, of which our log knows nothing."""
        names = self._database.prepared_names()
        prefix = self._participant._prefix() if self._participant.cluster else ""
        return [name for name in names if name.startswith(prefix) and _NAME.fullmatch(name)]


def _renew(id: TransactionId, last: Entry | None, answer: Decided | None) -> Entry | None:
    """A commit stays a commit, whatever is answered later."""
    if last is not None and not last.decided.doubt:
        return last._replace(decided=answer) if answer is not None and answer.branches else last
    if answer is None:
        return None
    return Entry(id, answer, last.since if last is not None and answer.doubt else time.monotonic())

"""Lists the prepared branches of one database whose transactions have committed, or may have.

A program that *catches up* waits until these branches have ended, so that it does not read old rows. One thread lists
the branches, on the SDK's own connections to the database. So a listing does not touch the program's local transaction
or its pool, and the program can stop waiting if the server hangs.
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

#: A branch usually ends within this many seconds after its transaction's decision. Only for an older branch do we ask
#: the coordinators expensive questions, such as which other branches its transaction has.
LINGERS = 0.05


class Entry(NamedTuple):
    """A prepared branch."""

    id: TransactionId
    decided: Decided
    #: When this process first saw the branch in its present state: either known to be committed, or with an unclear
    #: decision.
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
        """Whether the decision log answers, but will probably never tell which branches the transaction has."""
        return self.decided.may_be_lost or (self.lacks_branches and self.age >= ANSWER_WAIT)


#: Maps the name under which each branch is prepared in the database to the branch's entry.
Entries = Mapping[str, Entry]


class Backlog:
    """Lists the prepared branches of one database. All callers in a process share the listings and their results."""

    def __init__(self, participant: Participant, database: Resource) -> None:
        self._participant, self._database = participant, database
        self.thread = Threads(1, "pactum-backlog")
        self._lock = threading.Lock()
        #: The next listing, which has not started yet. New callers share this one, because a listing that has already
        #: started may miss branches that they must wait for.
        self._next: Future[Entries] | None = None
        self._next_finds_new = False
        self._entries: Entries = {}

    def look(self, *, finds_new: bool) -> Future[Entries]:
        """Returns a future of the entries as they are at some moment after this call.

        Without `finds_new`, the listing may only refresh entries that are already known.
        """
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
        """Lists the prepared branches, except those of other Pactum clusters, whose decisions are not in our log."""
        names = self._database.prepared_names()
        prefix = self._participant._prefix() if self._participant.cluster else ""
        return [name for name in names if name.startswith(prefix) and _NAME.fullmatch(name)]


def _renew(id: TransactionId, last: Entry | None, answer: Decided | None) -> Entry | None:
    """Updates an entry with a coordinator's new answer. A branch that is known to have committed stays committed."""
    if last is not None and not last.decided.doubt:
        return last._replace(decided=answer) if answer is not None and answer.branches else last
    if answer is None:
        return None
    return Entry(id, answer, last.since if last is not None and answer.doubt else time.monotonic())

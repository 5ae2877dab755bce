"""The questions that a program asks the coordinators while it catches up.

To *catch up* is to wait until a database shows the commits that the program may have seen in other databases. If no
coordinator answers, the program keeps waiting or fails. It never concludes that it has caught up.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple

from ._channel import CallFailed, Message, Target
from .v1 import decisions_pb2 as d
from .v1.types_pb2 import Branch, TransactionId

if TYPE_CHECKING:
    from ._participant import Participant


#: How many seconds to wait for one coordinator's answer.
ANSWER_WAIT = 2.0
#: How many transactions a coordinator accepts in one request.
_IDS_MAX = 256


class Decided(NamedTuple):
    """What is known about a transaction that was decided to commit, or may have been."""

    #: Why the decision is unclear. The text is empty if the transaction is known to have committed.
    doubt: str = ""
    #: The branches of the committed transaction, or nothing while they are unknown.
    branches: Sequence[Branch] = ()
    #: Whether the log has answered that it cannot tell the decision, as happens after a restore.
    may_be_lost: bool = False


def _batches[T](items: Sequence[T]) -> Iterator[Sequence[T]]:
    return (items[start : start + _IDS_MAX] for start in range(0, len(items), _IDS_MAX))


class Decisions:
    """Asks the coordinators about decisions. All methods block the calling thread."""

    def __init__(self, participant: Participant) -> None:
        self._participant = participant
        #: The coordinator that answered last is asked first, since another one may hang.
        self._last: Target | None = None

    def decided(self, ids: Sequence[TransactionId], *, with_branches: bool) -> dict[bytes, Decided]:
        """Returns what is known of each transaction, by gid. Those that certainly have not committed are left out."""
        found: dict[bytes, Decided] = {}
        for batch in _batches(ids):
            request = d.GetDecidedRequest(ids=batch, with_branches=with_branches)
            try:
                answer = self._ask_any("DecisionsService", "GetDecided", request, d.GetDecidedResponse)
            except CallFailed as error:
                found |= {id.gid: Decided(f"no coordinator tells whether it has committed: {error}") for id in batch}
            else:
                unclear = Decided("the log cannot tell whether it has committed", may_be_lost=True)
                found |= {id.gid: unclear for id in answer.unclear}
                found |= {commit.id.gid: Decided(branches=commit.branches) for commit in answer.committed}
        return found

    def hidden(self, commits: Sequence[d.DecidedTransaction]) -> set[tuple[bytes, str, int]]:
        """Asks which branches of these commits are still prepared, so that their rows are hidden and locked.

        Returns the transaction's gid, the resource and the branch id of each such branch.
        """
        found: set[tuple[bytes, str, int]] = set()
        for batch in _batches(commits):
            request = d.GetHiddenRequest(transactions=batch)
            with contextlib.suppress(CallFailed):
                answer = self._ask_any("VisibilityService", "GetHidden", request, d.GetHiddenResponse)
                found |= {(commit.id.gid, it.resource, it.id) for commit in answer.hidden for it in commit.branches}
        return found

    def enlisted(self, id: TransactionId) -> frozenset[str] | None:
        """Returns the resources that an open transaction uses in all services, or None if there is no answer."""
        request = d.GetEnlistedRequest(id=id)
        for owner in self._participant.attached_targets(id.incarnation)[:1]:
            with contextlib.suppress(CallFailed):
                answer = owner.call("GetEnlisted", request, d.GetEnlistedResponse, ANSWER_WAIT, "VisibilityService")
                return frozenset(answer.resources)
        return None

    def _ask_any[A: Message](self, service: str, rpc: str, request: Message, kind: type[A]) -> A:
        problem = "no coordinator can be reached"
        for target in sorted(self._participant.attached_targets(), key=lambda target: target is not self._last):
            try:
                answer = target.call(rpc, request, kind, ANSWER_WAIT, service)
            except CallFailed as error:
                problem = str(error)
            else:
                self._last = target
                return answer
        raise CallFailed(problem)

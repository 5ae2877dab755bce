"""Warns if a transaction has two local transactions in one database, as after two calls of a Django service."""

import logging
import threading

logger = logging.getLogger("pactum_django")

#: How the id of a branch begins at a gateway, and in a remote system without local transactions: see docs/protocol.md.
_AT_GATEWAY, _REMOTE = "6a7e3a", "7e407eca11"
_REMEMBERED_MAX = 1000

_lock = threading.Lock()
#: For recent transactions and each of their databases, the id and the participant of the first branch.
_first: dict[tuple[str, str], tuple[str, str]] = {}
#: The databases of which this process has warned.
_warned: set[str] = set()


def warn_of_split_work(context: str, enlisted: str) -> None:
    """Compares the branches with each other, and with those of the transaction's earlier requests in this process."""
    transaction = context.rpartition("-")[0]
    for branch, database, participant in read_branches(enlisted):
        with _lock:
            first, its_participant = _first.setdefault((transaction, database), (branch, participant))
            if len(_first) > _REMEMBERED_MAX:
                del _first[next(iter(_first))]

            # An SDK continues its earlier work, and a gateway does not.
            is_split = branch != first and (branch.startswith(_AT_GATEWAY) or participant != its_participant)
            if not is_split or database in _warned or len(_warned) >= _REMEMBERED_MAX:
                continue
            _warned.add(database)

        logger.warning(
            "The work in %r is split between two local transactions, which do not see each other's changes, so an "
            "update can be lost. Give a service all related work in one call.",
            database,
        )


def read_branches(enlisted: str) -> list[tuple[str, str, str]]:
    """The id, database and participant of each branch in `pactum-enlisted`. The gateway refuses malformed entries."""
    entries = (entry.strip().split(":") for entry in enlisted.split(","))
    return [(each[0], each[1], each[2]) for each in entries if len(each) == 4 and not each[0].startswith(_REMOTE)]

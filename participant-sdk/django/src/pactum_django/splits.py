"""Warns if a transaction has two local transactions in one database.

That happens, for example, if the transaction calls the same Django service twice.
"""

import logging
import threading

logger = logging.getLogger("pactum_django")

#: The id of a branch starts with the first prefix if the branch runs at a gateway. It starts with the second if the
#: branch is in a remote system, such as a payment provider, which has no local transactions.
#: See docs/reference/protocol.md.
_AT_GATEWAY, _REMOTE = "6a7e3a", "7e407eca11"
_REMEMBERED_MAX = 1000

_lock = threading.Lock()
#: For each recent pair of transaction and database: the id of the first branch in that database, and the participant
#: that runs the branch.
_first: dict[tuple[str, str], tuple[str, str]] = {}
#: The databases about which this process has already warned.
_warned: set[str] = set()


def warn_of_split_work(context: str, enlisted: str) -> None:
    """Logs a warning if two branches are separate local transactions in the same database.

    The branches in `enlisted` are compared with each other, and with those that earlier requests of the same
    transaction had in this process.
    """
    transaction = context.rpartition("-")[0]
    for branch, database, participant in read_branches(enlisted):
        with _lock:
            first, its_participant = _first.setdefault((transaction, database), (branch, participant))
            if len(_first) > _REMEMBERED_MAX:
                del _first[next(iter(_first))]

            # Two branches of one SDK process share a local transaction. Two branches at a gateway do not.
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
    """Returns the id, database and participant of each branch in the header `pactum-enlisted`.

    Remote systems are left out. Malformed entries are skipped, because the gateway refuses them later.
    """
    entries = (entry.strip().split(":") for entry in enlisted.split(","))
    return [(each[0], each[1], each[2]) for each in entries if len(each) == 4 and not each[0].startswith(_REMOTE)]

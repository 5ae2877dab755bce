"""Prints the results of the serializability test at one site, and decides whether the site has passed.

A *site* is one test setup: three databases, and services that use them through an SDK. A *program* is one random
transaction, and in a *round*, six programs run at once. A round is *serial* if its result is as if its programs had run
one after the other.
"""

import re
from collections.abc import Sequence

from kit.runs import count

from .rounds import Round

#: One failed program is tolerated for this many that commit, because a busy machine can cause an occasional abort.
COMMITS_PER_FAILURE = 200

#: The words with which refusals name their cures, and the conflict of a level that the program has chosen.
CURE = re.compile(r"drop the first|take the lock before|BeginOptions::separate|tx\.spawn|could not serialize")


def judge(site: str, rounds: Sequence[Round]) -> bool:
    """Prints a site's results. Returns True if all rounds were serial, and almost all programs have committed."""
    wrong = [each for each in rounds if not each.is_serial]
    committed, failed = sum(each.committed for each in rounds), sum(len(each.failures) for each in rounds)
    _show_shortest(wrong)
    _show_shortest([each for each in rounds if each.failures])

    print(f"{site}: {committed} programs committed, {failed} failed, {len(wrong)} of {len(rounds)} rounds are wrong")
    count("serial", "committed", committed)
    return not wrong and failed * COMMITS_PER_FAILURE <= committed


def judge_daring(site: str, rounds: Sequence[Round]) -> bool:
    """The same for programs that the SDK may refuse. None may commit wrong rows, and a refusal must name its cure."""
    wrong = [each for each in rounds if not each.is_serial]
    unclear = [each for each in rounds if not all(CURE.search(failure) for failure in each.failures)]
    _show_shortest(wrong)
    _show_shortest(unclear)

    failed = sum(bool(each.failures) for each in rounds)
    print(f"{site}: of {len(rounds)} programs, {failed} fail, {len(unclear)} without a cure, {len(wrong)} are wrong")
    count("serial_daring", "programs", sum(each.is_serial and each.committed > 0 for each in rounds))
    return not (wrong or unclear)


def _show_shortest(rounds: Sequence[Round]) -> None:
    if rounds:
        print(min((each.story for each in rounds), key=len))
        print("  That is the shortest round among the seeds", *(each.seed for each in rounds))

"""Prints the results of the serializability test at one site, and decides whether the site has passed.

A *site* is one test setup: three databases, and services that use them through an SDK. A *program* is one random
transaction, and in a *round*, six programs run at once. A round is *serial* if its result is as if its programs had run
one after the other.
"""

from collections.abc import Sequence

from kit.runs import count

from .rounds import Round

#: One failed program is tolerated for this many that commit, because a busy machine can cause an occasional abort.
COMMITS_PER_FAILURE = 200


def judge(site: str, rounds: Sequence[Round]) -> bool:
    """Prints a site's results. Returns True if all rounds were serial, and almost all programs have committed."""
    wrong = [each for each in rounds if not each.is_serial]
    committed, failed = sum(each.committed for each in rounds), sum(each.failed for each in rounds)
    _show_shortest(wrong)
    _show_shortest([each for each in rounds if each.failed])

    print(f"{site}: {committed} programs committed, {failed} failed, {len(wrong)} of {len(rounds)} rounds are wrong")
    count("serial", "committed", committed)
    return not wrong and failed * COMMITS_PER_FAILURE <= committed


def judge_daring(site: str, rounds: Sequence[Round]) -> bool:
    """The same for programs that the SDK may refuse. None may commit wrong rows.

    A writer that has kept the snapshot of its report is a documented exception, and is only counted.
    """
    wrong = [each for each in rounds if not (each.is_serial or each.has_kept_snapshot)]
    kept, failed = sum(each.has_kept_snapshot for each in rounds), sum(each.failed > 0 for each in rounds)
    _show_shortest(wrong)

    print(
        f"{site}: of {len(rounds)} programs, {failed} fail, {kept} keep a snapshot, and {len(wrong)} others are wrong"
    )
    count("serial_daring", "programs", sum(each.is_serial and each.committed > 0 for each in rounds))
    return not wrong


def _show_shortest(rounds: Sequence[Round]) -> None:
    if rounds:
        print(min((each.story for each in rounds), key=len))
        print("  That is the shortest round among the seeds", *(each.seed for each in rounds))

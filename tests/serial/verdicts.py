"""Prints the results of the serializability test at one site, and decides whether the site has passed.

A *site* is one test setup: three databases, and services that use them through an SDK. A *program* is one random
transaction, and in a *round*, six programs run at once. A round is *serial* if its result is as if its programs had run
one after the other.
"""

from collections.abc import Mapping, Sequence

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


def compare(site: str, rounds: Sequence[Round], releases: Mapping[str, Sequence[Round]]) -> bool:
    """Compares a site's results with those of released SDKs, and prints the differences.

    Returns True if no round has wrong results, and each program that committed correctly with a release still does so.
    The one known break is only counted.
    """
    has_passed = True
    for release, earlier in releases.items():
        promised = [now for now, then in zip(rounds, earlier, strict=True) if then.is_right and then.committed]
        broken = [each for each in promised if each.failed or not (each.is_serial or each.is_known_break)]
        known = sum(each.is_known_break for each in promised)
        _show_shortest(broken)

        print(f"{site}: {len(promised)} of {len(rounds)} programs were right with {release}, {len(broken)} are broken")
        if known:
            print(f"known break: {known} programs of {release} at {site} keep the snapshot of a read_only report")
        count("serial_released", "programs", len(promised))
        has_passed &= not broken

    # The current SDK may refuse a program that no release could run either. But no program may commit wrong rows.
    wrong = [each for each in rounds if not (each.is_serial or each.is_known_break)]
    known = sum(each.is_known_break for each in rounds)
    count("serial_released", "known_breaks", known)
    _show_shortest(wrong)
    failed = sum(each.failed > 0 for each in rounds)
    print(f"{site}: now {failed} programs fail, {known} show the known break, and {len(wrong)} others are wrong")
    return has_passed and not wrong


def _show_shortest(rounds: Sequence[Round]) -> None:
    if rounds:
        print(min((each.story for each in rounds), key=len))
        print("  That is the shortest round among the seeds", *(each.seed for each in rounds))

"""Helpers for benchmarks, which measure several systems in turn and compare their results.

A *side* is one of the systems that are compared. In each short *round*, every side is measured once.
"""

import statistics
from collections.abc import Callable, Sequence

from .processes import say


def in_turns[Side, T](
    measure: Callable[[Side], T], sides: Sequence[Side], rounds: int, warm_up: int = 0
) -> list[list[T]]:
    """Measures each side once in each round. Returns a list of results for each side, without the `warm_up` rounds.

    Every second round measures the sides in reverse order, so that a gradual change in the machine's speed affects all
    sides alike.
    """
    results: list[list[T]] = [[] for _ in sides]
    for number in range(warm_up + rounds):
        for side, own in list(zip(sides, results, strict=True))[:: -1 if number % 2 else 1]:
            own.append(measure(side))
    return [own[warm_up:] for own in results]


def spread(figures: Sequence[float]) -> tuple[float, float, float]:
    """Returns the median, the least and the greatest figure."""
    return statistics.median(figures), min(figures), max(figures)


def compare(
    what: str, ours: Sequence[float], theirs: Sequence[float], goal: float = 0, unit: str = "per second"
) -> float:
    """Prints how the results `ours` compare with `theirs`, and returns the median of their ratios in each round.

    If that median is below `goal`, a line that begins with "goal missed" is printed too.
    """
    ratios = [a / b for a, b in zip(ours, theirs, strict=True)]
    ratio, least, greatest = spread(ratios)
    low, _, high = statistics.quantiles(ratios * 2 if len(ratios) == 1 else ratios, method="inclusive")

    medians = f"{statistics.median(ours):.5g} and {statistics.median(theirs):.5g} {unit}"
    say(f"{what}: {ratio:.2f} ({least:.2f} to {greatest:.2f}, quartiles {low:.2f} and {high:.2f}); {medians}")
    if ratio < goal:
        say(f"goal missed: {what}: {ratio:.3f} of {goal}")
    return ratio

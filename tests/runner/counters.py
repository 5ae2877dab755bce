"""What the checking layers have executed, and the minimums of tests/gate.txt."""

from collections import Counter
from pathlib import Path

GATE = Path("tests/gate.txt")


def executed(lines: str, layer: str) -> Counter[str]:
    """Adds up the lines `LAYER COUNTER VALUE` that a layer has written."""
    sums: Counter[str] = Counter()
    for name, counter, value in map(str.split, lines.splitlines()):
        if name == layer:
            sums[counter] += int(value)
    return sums


def minimums(*, full: bool) -> dict[str, dict[str, int]]:
    """For each layer, the minimum of each counter."""
    layers: dict[str, dict[str, int]] = {}
    for line in GATE.read_text().splitlines():
        if line and not line.startswith("#"):
            name, ordinary, whole = line.split()
            layer, counter = name.split(".")
            layers.setdefault(layer, {})[counter] = int(whole if full else ordinary)
    return layers


def judge(layer: str, sums: Counter[str], due: dict[str, int]) -> list[str]:
    """Prints a layer's counters beside their minimums. Returns a sentence for each that is too low."""
    problems = []
    for counter, minimum in due.items():
        print(f"{layer + '.' + counter:<40} {sums[counter]:>12}   at least {minimum}")
        if sums[counter] < minimum:
            problems.append(f"{layer}.{counter} is {sums[counter]}, and {GATE} asks for {minimum}")
    return problems

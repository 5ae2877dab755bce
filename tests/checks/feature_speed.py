"""Compares each feature of the Rust SDK with its plain counterpart. The argument is the program of tests/features."""

import itertools
import sys
from functools import partial

from kit import Process, Shop, start
from kit.bench import compare, in_turns

ROUNDS = 3
FEATURES = ("block", "service", "key", "outbox", "lock", "snapshot", "store")


def rate(program: Process, case: str, side: str) -> float:
    program.tell(f"{case} {side}")
    return float(program.hear())


def main(path: str, features: list[str]) -> None:
    shop = Shop(*(f"database_{number}" for number in range(8)), on_disk=True)
    program = start([path, *map(shop.url, shop.databases)], talks=True)
    for feature, databases, size in itertools.product(features or FEATURES, (2, 8), (1, 1000)):
        case = f"{feature} {databases} {size}"
        ours, theirs = in_turns(partial(rate, program, case), ["pactum", "plain"], ROUNDS, warm_up=1)
        compare(f"{feature}, {databases} databases, size {size}", ours, theirs)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2:])

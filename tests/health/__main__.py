"""Checks that `pactum check` pages if, and only if, a drawn fault harms sales."""

import contextlib
import functools
import random
import sys
from collections.abc import Iterator
from pathlib import Path

from kit import cleanup, runs
from traffic.load import Load
from traffic.sites import Site

from .faults import FAULTS
from .rule import watch

SITES = ("django", "python", "rust")
PARTS = ("orders", "stock", "log")


def draw(seed: int, pairs: int) -> Iterator[str]:
    """Yields runs such as `django.no-login@stock+frozen@log`: one for each fault, and then the pairs."""
    dice, names = random.Random(seed), list(FAULTS)
    for faults in [[name] for name in names] + [sorted(dice.sample(names, 2), key=names.index) for _ in range(pairs)]:
        # A frozen server cannot crash.
        parts = dice.sample(PARTS, 2) if "frozen" in faults else dice.choices(PARTS, k=2)
        yield f"{dice.choice(SITES)}." + "+".join(map("{}@{}".format, faults, parts))


def perform(logs: Path, run: str) -> bool:
    shop, faults = run.split(".")
    with cleanup:
        try:
            site = Site(shop, False, runs.emptied(logs / run), has_networks=True)
            load = Load(site, rate=1, failed=None)
            with contextlib.ExitStack() as cures:
                for name, part in (fault.split("@") for fault in faults.split("+")):
                    cures.enter_context(FAULTS[name](site, part))
                during = watch(site, load)
            print(f"{run}: {during}; after the cure, {watch(site, load)}", flush=True)
        except Exception as error:
            print(f"{run}: FAILED: {error!r}", flush=True)
            return False
    return True


def main() -> int:
    parser = runs.make_parser("health", __doc__, ["SITE.FAULT@PART, with these faults:", *FAULTS], jobs=9)
    parser.add_argument("--seed", type=int, default=1, help="chooses the sites, parts and pairs (default: 1)")
    parser.add_argument("--pairs", type=int, default=9, help="how many runs have two faults (default: 9)")
    options = parser.parse_intermixed_args()

    chosen = options.runs or list(dict.fromkeys(draw(options.seed, options.pairs)))
    with runs.workers(options.jobs) as pool:
        passed = pool.map(functools.partial(perform, options.logs), chosen, chunksize=1)
    return runs.conclude(len(chosen), [run for run, ok in zip(chosen, passed, strict=True) if not ok], options.logs)


if __name__ == "__main__":
    sys.exit(main())

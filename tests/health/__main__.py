"""Checks that `pactum check` tells if a drawn fault harms sales, and pages only then."""

import functools
import sys

from kit import runs

from .faults import FAULTS
from .rule import HABITS
from .runs import draw, perform


def main() -> int:
    names = [f"SITE.HABITS.FAULT@PART, with the habits {', '.join(HABITS)}, and these faults:", *FAULTS]
    parser = runs.make_parser("health", __doc__, names, jobs=9)
    parser.add_argument("--seed", type=int, default=1, help="chooses the sites, parts and pairs (default: 1)")
    parser.add_argument("--pairs", type=int, default=9, help="how many runs have two faults (default: 9)")
    options = parser.parse_intermixed_args()

    chosen = options.runs or list(dict.fromkeys(draw(options.seed, options.pairs)))
    with runs.workers(options.jobs) as pool:
        passed = pool.map(functools.partial(perform, options.logs), chosen, chunksize=1)
    return runs.conclude(len(chosen), [run for run, ok in zip(chosen, passed, strict=True) if not ok], options.logs)


if __name__ == "__main__":
    sys.exit(main())

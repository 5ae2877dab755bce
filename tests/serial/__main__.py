"""Runs random transactions concurrently, and checks that the result is as if they had run one after the other."""

import sys

from kit import runs

from .rounds import Run, perform
from .sites import SITES
from .verdicts import judge, judge_daring


def main() -> int:
    parser = runs.make_parser("serial", __doc__, list(SITES), jobs=4)
    add = parser.add_argument
    add("--seed", type=int, default=0, help="the seed of the first round (default: 0)")
    add("--rounds", type=int, default=8, help="how many rounds each site runs (default: 8)")
    variant = parser.add_mutually_exclusive_group().add_argument
    variant("--daring", action="store_true", help="also use the SDK in ways that it may refuse")
    variant("--without-waiting-rule", action="store_true", help="let every transaction decline the rule, and fail")
    options = parser.parse_intermixed_args()
    if min(options.rounds, options.jobs) < 1:
        parser.error("--rounds and --jobs must be at least 1")

    seeds = range(options.seed, options.seed + options.rounds)
    sites = runs.choose(parser, options.runs, list(SITES))
    queue = [Run(site, seeds, options.daring, not options.without_waiting_rule, options.logs) for site in sites]
    passes = judge_daring if options.daring else judge

    failed = []
    with runs.workers(options.jobs) as pool:
        for site, rounds in zip(sites, pool.imap(perform, queue), strict=True):
            if not passes(site, rounds):
                failed.append(site)
            sys.stdout.flush()
    return runs.conclude(len(sites), failed, options.logs)


if __name__ == "__main__":
    sys.exit(main())

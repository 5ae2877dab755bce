"""Runs random transactions concurrently, and checks that the result is as if they had run one after the other."""

import sys

from kit import runs

from .rounds import Run, perform
from .sites import LAX_SITES, SITES
from .verdicts import compare, judge


def main() -> int:
    parser = runs.make_parser("serial", __doc__, list(SITES | LAX_SITES), jobs=4)
    add = parser.add_argument
    add("--seed", type=int, default=0, help="the seed of the first round (default: 0)")
    add("--rounds", type=int, default=8, help="how many rounds each site runs (default: 8)")
    versions = parser.add_mutually_exclusive_group().add_argument
    versions("--release", type=runs.folder, action="append", default=[], help="compare with this folder of build.sh")
    versions("--without-waiting-rule", action="store_true", help="let every transaction decline the rule, and fail")
    options = parser.parse_intermixed_args()
    if min(options.rounds, options.jobs) < 1:
        parser.error("--rounds and --jobs must be at least 1")

    releases, seeds = options.release, range(options.seed, options.seed + options.rounds)
    sites = runs.choose(parser, options.runs, list(SITES | LAX_SITES if releases or options.runs else SITES))
    # No release has handles yet.
    sites = [site for site in sites if not (releases and site in ("handles", "borrowed"))]
    queue = [
        Run(site, sdks, seeds, bool(releases), not options.without_waiting_rule, options.logs)
        for site in sites
        for sdks in (None, *releases)
    ]

    failed = []
    with runs.workers(options.jobs) as pool:
        results = pool.imap(perform, queue)
        for site in sites:
            rounds = next(results)
            earlier = {release.name: next(results) for release in releases}
            if not (compare(site, rounds, earlier) if releases else judge(site, rounds)):
                failed.append(site)
            sys.stdout.flush()
    return runs.conclude(len(sites), failed, options.logs)


if __name__ == "__main__":
    sys.exit(main())

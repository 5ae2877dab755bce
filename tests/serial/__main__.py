"""Runs random programs side by side, and checks that they have the effect of a serial run."""

import argparse
import multiprocessing
import os
import sys
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from runbooks.support import postgres

from .rounds import Run, perform
from .sites import LAX_SITES, SITES
from .verdicts import compare, judge


def parse() -> argparse.Namespace:
    def folder(text: str) -> Path:
        return Path(text).resolve()

    parser = argparse.ArgumentParser("tests/checks/serial", description=__doc__)
    parser.add_argument("sites", nargs="*", metavar="SITE", help=", ".join(SITES | LAX_SITES))
    parser.add_argument("--seed", type=int, default=0, help="the seed of the first round (default: 0)")
    parser.add_argument("--rounds", type=int, default=8, help="how many rounds each site runs (default: 8)")
    parser.add_argument("--jobs", type=int, default=4, help="how many sites run side by side (default: 4)")
    parser.add_argument("--sdks", type=folder, help="a folder of tests/serial/build.sh, to test in place of this tree")
    parser.add_argument("--release", type=folder, action="append", default=[], help="such a folder, to compare with")
    parser.add_argument("--logs", type=folder, required=True, help="for all logs and programs (default: target/serial)")

    arguments = parser.parse_intermixed_args()
    if unknown := set(arguments.sites) - {*SITES, *LAX_SITES}:
        parser.error(f"there is no site {unknown.pop()}; --help lists the sites")
    if min(arguments.rounds, arguments.jobs) < 1:
        parser.error("--rounds and --jobs must be at least 1")
    return arguments


def main() -> int:
    arguments = parse()
    releases, seeds = arguments.release, range(arguments.seed, arguments.seed + arguments.rounds)
    sites = arguments.sites or list(SITES | LAX_SITES if releases else SITES)
    versions = [arguments.sdks, *releases]
    runs = [Run(site, sdks, seeds, bool(releases), arguments.logs) for site in sites for sdks in versions]
    os.environ.setdefault("TEST_SERVER_TEMPLATES", str(postgres.temporary_directory()))

    failed = []
    # A `multiprocessing.Pool` would end its workers with SIGTERM, which an idle worker can miss.
    with ProcessPoolExecutor(arguments.jobs, multiprocessing.get_context("spawn")) as pool:
        results = pool.map(perform, runs)
        for site in sites:
            rounds = next(results)
            earlier = {release.name: next(results) for release in releases}
            if not (compare(site, rounds, earlier) if releases else judge(site, rounds)):
                failed.append(site)
            sys.stdout.flush()

    print(f"\nThe logs and the programs are in {arguments.logs}")
    print(f"{len(sites) - len(failed)} sites passed, {len(failed)} failed", *failed)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())

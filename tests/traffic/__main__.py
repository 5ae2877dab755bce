"""Counts the requests that fail or wait in deploys and outages, beside the same program without Pactum."""

import argparse
import functools
import multiprocessing
import os
import sys
from fnmatch import fnmatchcase
from pathlib import Path

from runbooks.support import postgres

from .events import DEPLOYS, events, has_twin
from .record import GRACE, Run
from .report import summary, table
from .runs import Options, perform
from .sites import SITES

ALL = [Run(site, event, is_plain=False) for site in SITES for event in events(site)]


def parse() -> argparse.Namespace:
    listed = "runs: " + " ".join(run.name for run in ALL)
    parser = argparse.ArgumentParser("tests/checks/traffic", description=__doc__, epilog=listed)
    parser.add_argument("runs", nargs="*", default=["*"], metavar="SITE.EVENT", help="a pattern, such as '*.silent-*'")
    parser.add_argument("--restarts", type=int, default=20, help="how often both copies restart (default: 20)")
    parser.add_argument("--seconds", type=float, default=20, help="the length of an outage (default: 20)")
    parser.add_argument("--rate", type=float, default=8, help="requests per second at each site (default: 8)")
    parser.add_argument("--jobs", type=int, default=5, help="how many runs go side by side (default: 5)")
    parser.add_argument("--no-plain", action="store_true", help="leave out the programs without Pactum")
    parser.add_argument("--logs", type=Path, required=True, help="the folder for all logs (default: target/traffic)")

    arguments = parser.parse_intermixed_args()
    if arguments.seconds < GRACE + 2:
        parser.error(f"an outage needs at least {GRACE + 2} seconds, or no request is judged")
    for pattern in arguments.runs:
        if not any(fnmatchcase(run.name, pattern) for run in ALL):
            parser.error(f"no run matches {pattern}; --help lists them")
    return arguments


def main() -> int:
    arguments = parse()
    options = Options(arguments.restarts, arguments.seconds, arguments.rate, arguments.logs.resolve())
    chosen = [run for run in ALL if any(fnmatchcase(run.name, pattern) for pattern in arguments.runs)]
    if not arguments.no_plain:
        chosen += [Run(run.site, run.event, is_plain=True) for run in chosen if has_twin(run.event)]
    os.environ.setdefault("TEST_SERVER_TEMPLATES", str(postgres.temporary_directory()))

    # Deploys go first. They take longest, and their starts would slow the requests of an outage beside them.
    queue = sorted(chosen, key=lambda run: not run.event.startswith(tuple(DEPLOYS)))
    done = {}
    with multiprocessing.get_context("spawn").Pool(min(arguments.jobs, len(queue)), maxtasksperchild=1) as pool:
        for run in pool.imap_unordered(functools.partial(perform, options), queue):
            done[run.name] = run
            print(*summary(run), sep="\n", flush=True)

    counts = table([done[run.name] for run in chosen])
    (options.logs / "table.md").write_text(counts + "\n")
    failed = [name for name, run in done.items() if run.problems]
    print(f"\n{counts}\n\nThe logs are in {options.logs}")
    print(f"{len(done) - len(failed)} runs passed, {len(failed)} failed", *failed)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())

"""Stages incidents under Prometheus and Alertmanager, and checks that healthy sites raise no alert."""

import argparse
import functools
import multiprocessing
import os
import sys
from fnmatch import fnmatchcase
from pathlib import Path

from runbooks.support import postgres

from .cases import CASES
from .runs import Options, perform

#: The healthy runs begin first, since they take longest.
ALL = ["django.healthy", "python.healthy", "rust.healthy", *CASES]


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser("tests/checks/incidents", description=__doc__, epilog=f"runs: {' '.join(ALL)}")
    parser.add_argument("runs", nargs="*", default=["*"], metavar="SITE.NAME", help="a pattern, such as '*.killed-*'")
    lasting = "how long an incident lasts (default: 420, so that the alerts that wait five minutes fire too)"
    parser.add_argument("--seconds", type=float, default=420, help=lasting)
    parser.add_argument("--minutes", type=float, default=30, help="the length of a healthy run (default: 30)")
    parser.add_argument("--jobs", type=int, default=9, help="how many runs go side by side (default: 9)")
    parser.add_argument("--logs", type=Path, required=True, help="the folder for all logs (default: target/incidents)")

    arguments = parser.parse_intermixed_args()
    for pattern in arguments.runs:
        if not any(fnmatchcase(name, pattern) for name in ALL):
            parser.error(f"no run matches {pattern}; --help lists them")
    return arguments


def main() -> int:
    arguments = parse()
    options = Options(arguments.seconds, arguments.minutes, arguments.logs.resolve())
    chosen = [name for name in ALL if any(fnmatchcase(name, pattern) for pattern in arguments.runs)]
    os.environ.setdefault("TEST_SERVER_TEMPLATES", str(postgres.temporary_directory()))

    failed = []
    with multiprocessing.get_context("spawn").Pool(min(arguments.jobs, len(chosen)), maxtasksperchild=1) as pool:
        for run in pool.imap_unordered(functools.partial(perform, options), chosen):
            lines = [*dict.fromkeys(run.notes), *(run.failure or "").splitlines()]
            print(f"{run.name}: {'FAILED' if run.failure else 'ok'}", *lines, sep="\n    ", flush=True)
            if run.failure:
                failed.append(run.name)
            with open(os.environ.get("PACTUM_EVIDENCE", os.devnull), "a") as evidence:
                evidence.writelines(f"incidents {name} {value}\n" for name, value in run.counters.items())

    print(f"\nThe logs are in {options.logs}")
    print(f"{len(chosen) - len(failed)} runs passed, {len(failed)} failed", *failed)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())

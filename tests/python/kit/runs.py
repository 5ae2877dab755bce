"""Command-line options, worker processes and reports for tests/serial, tests/traffic and tests/incidents.

Each of these *checks* consists of many independent *runs*. A run is one named scenario, and has a process of its own.
"""

import argparse
import multiprocessing
import multiprocessing.pool
import os
import shutil
from collections.abc import Sequence
from fnmatch import fnmatchcase
from pathlib import Path

from .resources import uninterrupted


def make_parser(check: str, about: str, names: Sequence[str], jobs: int) -> argparse.ArgumentParser:
    """Returns an argument parser with the options that all of these checks have. `names` lists the check's runs."""
    parser = argparse.ArgumentParser(f"tests/checks/{check}", description=about, epilog=f"runs: {' '.join(names)}")
    parser.add_argument("runs", nargs="*", metavar="RUN", help="a name or a pattern with *, instead of all runs")
    parser.add_argument("--jobs", type=int, default=jobs, help=f"how many runs go side by side (default: {jobs})")
    parser.add_argument("--logs", type=folder, required=True, help=f"the folder for all logs (default: target/{check})")
    return parser


def folder(text: str) -> Path:
    return Path(text).resolve()


def choose(parser: argparse.ArgumentParser, patterns: Sequence[str], names: Sequence[str]) -> list[str]:
    """Returns the names that match a pattern, or all names if there is no pattern."""
    for pattern in patterns:
        if not any(fnmatchcase(name, pattern) for name in names):
            parser.error(f"no run matches {pattern}; --help lists them")
    return [name for name in names if any(fnmatchcase(name, pattern) for pattern in patterns or ["*"])]


def workers(jobs: int) -> multiprocessing.pool.Pool:
    """Returns a pool that starts a new worker process for each run.

    Workers are not reused, because at its end a run stops all the servers that its worker has started.
    """
    # This block also makes a signal end this process by an exception, which stops the workers.
    with uninterrupted():
        return multiprocessing.get_context("spawn").Pool(jobs, maxtasksperchild=1)


def emptied(home: Path) -> Path:
    """Creates an empty folder for the logs of one run. Logs that an earlier run has left there are deleted."""
    shutil.rmtree(home, ignore_errors=True)
    home.mkdir(parents=True)
    return home


def count(layer: str, counter: str, value: int) -> None:
    """Tells the test runner how much a check has tested. The runner compares that with a minimum in tests/gate.txt."""
    with open(os.environ.get("PACTUM_EVIDENCE", os.devnull), "a") as evidence:
        print(layer, counter, value, file=evidence)


def conclude(total: int, failed: Sequence[str], logs: Path) -> int:
    """Prints where the logs are and which runs have failed. Returns the exit code of the check."""
    print(f"\nThe logs are in {logs}")
    print(f"{total - len(failed)} runs passed, {len(failed)} failed", *failed)
    return 1 if failed else 0

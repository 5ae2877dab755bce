"""Options, workers and reports for checks that perform many independent runs, each in a process of its own."""

import argparse
import multiprocessing
import multiprocessing.pool
import os
import shutil
from collections.abc import Sequence
from fnmatch import fnmatchcase
from pathlib import Path


def make_parser(check: str, about: str, names: Sequence[str], jobs: int) -> argparse.ArgumentParser:
    """Returns a parser with the options that these checks share. `names` are the names of all runs."""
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
    """Returns a pool with a new process for each run, because a run ends by stopping all that its process started."""
    return multiprocessing.get_context("spawn").Pool(jobs, maxtasksperchild=1)


def emptied(home: Path) -> Path:
    """Makes the folder for the logs of one run, without those of an earlier run."""
    shutil.rmtree(home, ignore_errors=True)
    home.mkdir(parents=True)
    return home


def count(layer: str, counter: str, value: int) -> None:
    """Reports a counter, for which tests/gate.txt has a minimum."""
    with open(os.environ.get("PACTUM_EVIDENCE", os.devnull), "a") as evidence:
        print(layer, counter, value, file=evidence)


def conclude(total: int, failed: Sequence[str], logs: Path) -> int:
    """Prints the last lines of a check, and returns its exit code."""
    print(f"\nThe logs are in {logs}")
    print(f"{total - len(failed)} runs passed, {len(failed)} failed", *failed)
    return 1 if failed else 0

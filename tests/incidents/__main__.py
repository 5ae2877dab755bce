"""Checks that each kind of failure raises the right Prometheus alert, and that a healthy deployment raises none."""

import functools
import sys

from kit import runs

from .cases import CASES
from .runs import perform

#: The names of all test runs. Those without a failure come first, because they take longest.
ALL = ["django.healthy", "python.healthy", "rust.healthy", *CASES]


def main() -> int:
    parser = runs.make_parser("incidents", __doc__, ALL, jobs=9)
    lasting = "how long an incident lasts (default: 420, so that the alerts that wait five minutes fire too)"
    parser.add_argument("--seconds", type=float, default=420, help=lasting)
    parser.add_argument("--minutes", type=float, default=30, help="the length of a healthy run (default: 30)")
    options = parser.parse_intermixed_args()
    chosen, failed = runs.choose(parser, options.runs, ALL), []

    with runs.workers(options.jobs) as pool:
        for run in pool.imap_unordered(functools.partial(perform, options), chosen):
            lines = [*dict.fromkeys(run.notes), *(run.failure or "").splitlines()]
            print(f"{run.name}: {'FAILED' if run.failure else 'ok'}", *lines, sep="\n    ", flush=True)
            if run.failure:
                failed.append(run.name)
            for counter, value in run.counters.items():
                runs.count("incidents", counter, value)
    return runs.conclude(len(chosen), failed, options.logs)


if __name__ == "__main__":
    sys.exit(main())

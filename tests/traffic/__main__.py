"""Counts the requests that fail or are slow during rolling restarts and outages, with and without Pactum."""

import functools
import sys

from kit import runs

from .checker import check_recovery
from .events import DEPLOYS, events, has_twin
from .record import GRACE, Run
from .report import summary, table
from .runs import perform
from .sites import SITES

ALL = {run.name: run for run in (Run(site, event, is_plain=False) for site in SITES for event in events(site))}


def main() -> int:
    parser = runs.make_parser("traffic", __doc__, list(ALL), jobs=5)
    parser.add_argument("--restarts", type=int, default=20, help="how often both copies restart (default: 20)")
    parser.add_argument("--seconds", type=float, default=28, help="the length of an outage (default: 28)")
    parser.add_argument("--rate", type=float, default=8, help="requests per second at each site (default: 8)")
    parser.add_argument("--no-plain", action="store_true", help="leave out the programs without Pactum")
    options = parser.parse_intermixed_args()
    if options.seconds < GRACE + 2:
        parser.error(f"an outage needs at least {GRACE + 2} seconds, or no request is judged")

    chosen = [ALL[name] for name in runs.choose(parser, options.runs, list(ALL))]
    if not options.no_plain:
        chosen += [Run(run.site, run.event, is_plain=True) for run in chosen if has_twin(run.event)]

    # Start the runs with rolling restarts first. They take longest, and their restarts would slow down the requests of
    # any outage test that ran at the same time.
    queue = sorted(chosen, key=lambda run: not run.event.startswith(tuple(DEPLOYS)))
    done = {}
    with runs.workers(options.jobs) as pool:
        for run in pool.imap_unordered(functools.partial(perform, options), queue):
            done[run.name] = run
            print(*summary(run), sep="\n", flush=True)

    for run in done.values():
        if run.event.startswith("failover") and (direct := done.get(f"{run.name}.plain")):
            for problem in check_recovery(run, direct):
                run.problems.append(problem)
                print(f"{run.name}: FAILED: {problem}")

    counts = table([done[run.name] for run in chosen])
    (options.logs / "table.md").write_text(counts + "\n")
    print(f"\n{counts}")
    return runs.conclude(len(done), [name for name, run in done.items() if run.problems], options.logs)


if __name__ == "__main__":
    sys.exit(main())

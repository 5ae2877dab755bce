"""The course of one run: a healthy start, the event, the recovery, and the checks."""

import shutil
import time
from dataclasses import dataclass
from pathlib import Path

from runbooks.support import for_seconds, processes

from .checker import check_quiet, check_requests, check_rows, check_successes
from .events import DEPLOYS, OUTAGES, OtherPrograms, deploy, outage
from .load import Load
from .record import Run
from .report import trace
from .sites import Site

#: Seconds without a request before other programs fill `max_connections`.
IDLE = 15


@dataclass(frozen=True)
class Options:
    restarts: int
    seconds: float
    rate: float
    logs: Path


def perform(options: Options, run: Run) -> Run:
    """Fills in what the run has seen. A process can perform only one run, since it ends by stopping all it started."""
    home = options.logs / run.name
    shutil.rmtree(home, ignore_errors=True)
    home.mkdir(parents=True)

    with processes.cleanup:
        try:
            _perform(options, run, Site(run.site, run.is_plain, home))
        except Exception as error:
            run.problems.append(f"the run broke off: {error!r}")

    (home / "requests.tsv").write_text(trace(run))
    return run


def _perform(options: Options, run: Run, site: Site) -> None:
    load = Load(site, options.rate, run.failed_part)
    with load.running():
        assert load.wait_calm() is not None, f"the healthy site does not work: { {r.text for r in load.requests} }"
    run.problems += check_successes(load.requests, "failed in the healthy site")
    is_deploy, healthy = run.event.startswith(tuple(DEPLOYS)), len(load.requests)
    if not is_deploy:
        run.problems += check_quiet(site)

    try:
        _disturb(options, run, site, load)
    finally:
        run.requests = load.requests[healthy:]

    # The twin is only counted, but a deploy that fails its requests shows a fault of this harness.
    if is_deploy or not run.is_plain:
        run.problems += check_requests(run)
        run.problems += check_rows(site, load.requests)
    if is_deploy:
        run.problems += check_quiet(site)


def _disturb(options: Options, run: Run, site: Site, load: Load) -> None:
    how, what = run.event.split("-")
    others = OtherPrograms(site)
    if how == "full":
        time.sleep(IDLE)
        others.fill()

    with load.running():
        run.began = time.monotonic()
        if how in DEPLOYS:
            for _ in range(options.restarts):
                deploy(site, how, what)
        elif how in OUTAGES:
            with outage(site, how, what):
                run.began = time.monotonic()
                time.sleep(options.seconds)
                run.ended = time.monotonic()
        else:
            with others:
                for _ in for_seconds(options.seconds):
                    others.fill()

        run.resumed = load.wait_calm()

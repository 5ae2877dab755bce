"""Performs one *run* of the traffic tests: checks the healthy site, causes an event, and checks the recovery.

A *site* is one test deployment: a small web shop, its PostgreSQL servers, and Pactum's processes. An *event* is a
rolling restart (a *deploy*), an outage of a server, or a lack of free connections.
"""

import time
from argparse import Namespace

from kit import cleanup, for_seconds
from kit.runs import emptied

from .checker import check_quiet, check_requests, check_rows, check_successes
from .events import DEPLOYS, OUTAGES, STALLS, OtherPrograms, deploy, outage
from .load import Load
from .record import Run
from .report import trace
from .sites import Site
from .stalls import stall

#: In the event `full-connections`, the site gets no requests for this many seconds before other programs take all free
#: connections of its database servers.
IDLE = 15


def perform(options: Namespace, run: Run) -> Run:
    """Performs a run with the options of the command line, and returns the run with its results filled in."""
    home = emptied(options.logs / run.name)
    with cleanup:
        try:
            has_networks = run.event.startswith(("lagging", "failover"))
            _perform(options, run, Site(run.site, run.is_plain, home, has_networks))
        except Exception as error:
            run.problems.append(f"the run broke off: {error!r}")

    (home / "requests.tsv").write_text(trace(run))
    return run


def _perform(options: Namespace, run: Run, site: Site) -> None:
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

    # Do not check the shop without Pactum in an outage, where it is allowed to fail. Do check it in a rolling restart,
    # because a failure there means that this test itself has a bug.
    if is_deploy or not run.is_plain:
        run.problems += check_requests(run)
        run.problems += check_rows(site, load.requests)
    if is_deploy:
        run.problems += check_quiet(site)


def _disturb(options: Namespace, run: Run, site: Site, load: Load) -> None:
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
        elif how in STALLS:
            stall(site, load, how, what)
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

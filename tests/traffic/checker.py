"""Checks the answers and the database rows after a test with steady requests during a rolling restart or an outage.

Each function yields a sentence for each broken rule. A *site* is one test deployment: a small web shop, its PostgreSQL
servers, and Pactum's processes. The *failed part* is the server that was down.
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence

from kit import is_empty, until

from .load import SLOW, Request
from .record import Run
from .sites import DATABASES, Site

#: Pings, the recovery of branches and a balancer's checks each take a second or two.
RECOVERY_SLACK = 5


def check_requests(run: Run) -> Iterator[str]:
    if run.resumed is None:
        yield "the site has not recovered by itself"
    if not (part := run.failed_part):
        yield from check_successes(run.requests, "failed")
        return

    yield from check_successes(run.bystanders(), f"failed without needing {part}")
    yield from _none([each for each in run.bystanders() if each.is_slow], f"were slow without needing {part}")

    # Leave out the requests of the outage's last second, which may reach the server while it starts again.
    during = [each for each in run.after_patience() if each.arrived < run.ended - SLOW]
    needy = [each for each in during if run.needs_failed_part(each.kind)]
    failed = [each for each in needy if each.has_failed]
    yield from _none([each for each in needy if each.is_slow], f"waited for {part} after the patience")
    yield from _none([each for each in failed if not re.search(rf"\b{part}\b", each.text)], f"did not name {part}")
    if not failed:
        yield f"no request that needs {part} has failed after the patience"


def check_recovery(run: Run, direct: Run) -> Iterator[str]:
    """After a failover, a site must be back as soon as the same site without Pactum."""
    if run.resumed is not None and direct.resumed is not None and run.resumed > direct.resumed + RECOVERY_SLACK:
        yield f"it has recovered after {run.resumed:.1f} s, but without Pactum after {direct.resumed:.1f} s"


def check_successes(requests: Sequence[Request], complaint: str) -> Iterator[str]:
    yield from _none([each for each in requests if each.has_failed], complaint)


def check_quiet(site: Site) -> Iterator[str]:
    if errors := site.database_errors():
        yield f"healthy databases logged {len(errors)} errors, such as {errors[0]}"


def check_rows(site: Site, requests: Sequence[Request]) -> Iterator[str]:
    for name in DATABASES:
        until(f"nothing is prepared in {name}", site.servers[name].prepared, is_empty)
    rows = {name: Counter(site.servers[name].sql("SELECT number FROM sales")) for name in DATABASES}

    def is_right(request: Request) -> bool:
        found = [rows[name][request.number] for name in DATABASES]
        committed = found == [int(name in request.kind.written) for name in DATABASES]
        return {200: committed, 500: not any(found)}.get(request.status, committed or not any(found))

    yield from _none([each for each in requests if not is_right(each)], "left WRONG ROWS")

    invoices = site.servers["orders"].sql("SELECT invoice FROM sales WHERE invoice IS NOT NULL ORDER BY 1")
    [last] = site.servers["orders"].sql("SELECT last FROM invoices")
    if invoices != list(range(1, last + 1)):
        yield "WRONG ROWS: the invoice numbers repeat or have gaps"


def _none(requests: Sequence[Request], complaint: str) -> Iterator[str]:
    if requests:
        kinds = ", ".join(f"{count} {name}" for name, count in Counter(each.kind.name for each in requests).items())
        yield f"{len(requests)} requests {complaint} ({kinds}); the first has the number {requests[0].number}"

"""Formats the results of the traffic tests: a table of failed and slow requests, and the details of each test."""

import re
from collections import Counter
from collections.abc import Iterator, Sequence

from .load import Request
from .record import GRACE, Run

COLUMNS = ("No database", "One database", "Several", "Invoice", f"Bystanders after {GRACE} s")
LEGEND = """Each cell shows failed/slow requests, and in brackets the same without Pactum. Slow means over 1 s.
Bystanders are the requests that do not need the failed part."""


def table(runs: Sequence[Run]) -> str:
    twins = {(run.site, run.event): _cells(run) for run in runs if run.is_plain}
    rows = [["Site", "Event", "Requests", *COLUMNS], ["---"] * (3 + len(COLUMNS))]
    for run in runs:
        if not run.is_plain:
            twin = twins.get((run.site, run.event), [""] * len(COLUMNS))
            cells = [f"{own} ({plain})" if plain else own for own, plain in zip(_cells(run), twin, strict=True)]
            rows.append([run.site, run.event.replace("-", " "), str(len(run.requests)), *cells])
    return "\n".join([LEGEND, "", *(f"| {' | '.join(row)} |" for row in rows)])


def summary(run: Run) -> Iterator[str]:
    slowest = max((request.seconds for request in run.requests), default=0)
    calm = "never calm again" if run.resumed is None else f"calm after {abs(run.resumed):.1f} s"
    yield f"{run.name}: {len(run.requests)} requests, {_count(run.requests)} failed/slow, worst {slowest:.1f} s, {calm}"

    # Replace ids and numbers with "#", so that error messages that differ only in those are counted together.
    texts = (re.sub(r"[\w.-]*\d[\w-]*", "#", _line(each.text)) for each in run.requests if each.has_failed)
    yield from (f"  {count:4} x {text}" for text, count in Counter(texts).most_common())
    yield from (f"  FAILED: {problem}" for problem in run.problems)


def trace(run: Run) -> str:
    """Returns a table with a line for each request. Arrival times are in seconds since the start of the event."""
    return "number\tkind\tarrived\tseconds\tstatus\ttext\n" + "".join(
        f"{each.number}\t{each.kind.name}\t{each.arrived - run.began:.2f}\t{each.seconds:.2f}\t"
        f"{each.status}\t{_line(each.text)}\n"
        for each in run.requests
    )


def _cells(run: Run) -> list[str]:
    return [
        *(_count([each for each in run.requests if len(each.kind.databases) == count]) for count in (0, 1)),
        *(_count([each for each in run.requests if each.kind.name == name]) for name in ("several", "invoice")),
        _count(run.bystanders()) if run.failed_part else "",
    ]


def _count(requests: Sequence[Request]) -> str:
    return f"{sum(each.has_failed for each in requests)}/{sum(each.is_slow for each in requests)}"


def _line(text: str) -> str:
    return " ".join(text.split())

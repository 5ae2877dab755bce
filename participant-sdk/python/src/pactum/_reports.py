"""Tells coordinators of the problems that operators should see."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from ._channel import CallFailed, Target, short
from ._log import log
from ._postgres import Postgres
from .v1.admin_pb2 import CONCERN_CRITICAL, Concern, Waiting, WaitingKind
from .v1.reports_pb2 import REPORT_KIND_DATABASE, FailureKind, ReportKind, ReportRequest, ReportResponse

if TYPE_CHECKING:
    from ._participant import Resource

#: How long a coordinator may take to accept a report.
_ANSWER_WAIT = 1.0


def problem_of(
    resource: str,
    text: str,
    next: str,
    *,
    kind: ReportKind | FailureKind = REPORT_KIND_DATABASE,
    concern: Concern = CONCERN_CRITICAL,
) -> Waiting:
    """Builds a problem report. The defaults describe a database problem that needs an operator now."""
    problem = Waiting(kind=cast("WaitingKind", kind), concern=concern, resources=[resource], count=1)
    problem.text, problem.next = short(text), short(next)
    return problem


def cannot_take_part(database: Resource, why: object) -> Waiting:
    """Builds the report for a database that cannot be registered with the coordinators.

    The text names the database's host, because without a registration the coordinators do not know it.
    """
    name = database.name
    at = f" at {database.own.hosts}" if isinstance(database, Postgres) and database.own.hosts else ""
    why = str(why).removeprefix(f"database {name} cannot take part: ")

    next = "remove the cause that the error names: the service then goes on by itself"
    return problem_of(name, f"{name} cannot take part{at}: {why}", next)


def failures_of(database: Resource) -> list[Waiting]:
    """Builds the reports of the failures since the last call."""
    failures = database._availability.failures.take()
    return [problem_of(database.name, text, "", kind=kind) for kind, text in failures]


def report_urgent_failure(target: Target, database: Resource) -> None:
    """A short job may end before the next regular report."""
    if database._participant is not None and database._availability.failures.is_urgent:
        report(target, database._participant.instance, failures_of(database))


def report(target: Target, instance: bytes, problems: list[Waiting]) -> None:
    """Sends the problems to one coordinator.

    Failures are ignored, because a lasting problem is reported again, for example at the next status request.
    """
    request = ReportRequest(instance=instance, problems=problems)
    try:
        target.call("Report", request, ReportResponse, _ANSWER_WAIT, "ReportsService")
    except CallFailed as error:
        log.debug("a report was not accepted: %s", error)

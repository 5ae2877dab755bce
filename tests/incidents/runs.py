"""Performs one test run of the alerts, in a *site*: a test deployment with two coordinators, called *nodes*.

A run either causes an *incident* (a failure) and checks that the right alert fires until the repair, or it only
restarts processes of a healthy site and checks that no alert fires.
"""

import time
import traceback
from argparse import Namespace
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from kit import cleanup, is_empty, until
from kit.runs import emptied
from traffic.checker import check_rows
from traffic.events import deploy

from .cases import CASES, Incident
from .monitoring import Labels
from .runbook import Runbook
from .scenes import Scene

#: The seconds between two rolling restarts, in a run without an incident.
CALM = 20


@dataclass
class Run:
    name: str
    notes: list[str] = field(default_factory=list)
    #: Counts of what the run has tested, such as repaired incidents. The test runner compares them with the minimums in
    #: tests/gate.txt.
    counters: dict[str, int] = field(default_factory=dict)
    failure: str | None = None


def perform(options: Namespace, name: str) -> Run:
    """Performs the run with this name, and returns its result. `options` are the parsed command-line options."""
    run, home = Run(name), emptied(options.logs / name)
    with cleanup:
        try:
            scene = Scene(name.partition(".")[0], home)
            with scene.load.running():
                scene.wait_for_sales()
                if name in CASES:
                    _suffer(scene, CASES[name], options.seconds, run)
                else:
                    _stay_healthy(scene, options.minutes, run)
            wrong = [*check_rows(scene.site, scene.load.requests), *scene.monitoring.rule_errors()]
            assert not wrong, wrong
        except Exception:
            run.failure = traceback.format_exc()
    return run


def _suffer(scene: Scene, stage: Callable[[Scene], Incident], seconds: float, run: Run) -> None:
    monitoring, pager = scene.monitoring, scene.monitoring.pager
    assert not monitoring.ever_firing(), f"the healthy site has raised {monitoring.ever_firing()}"
    began, incident = time.time(), stage(scene)

    until(f"a person is told of {incident.alert}", monitoring.firing, lambda _: pager.find(incident.alert))
    told, notification = time.time(), pager.find(incident.alert)
    assert notification and notification.receiver == incident.alert["severity"], notification
    summary, labels = notification.annotations["summary"], notification.labels
    run.notes.append(f"{notification.receiver} after {told - began:.0f} s: {summary}")
    for label in incident.named:
        assert label in labels and labels[label] in summary, f"the alert does not name its {label}: {notification}"
    run.notes += _compare_nodes(scene, incident)

    monitoring.restart_prometheus()
    if incident.restarts_nodes:
        scene.restart_nodes()
    time.sleep(max(0, began + seconds - time.time()))
    # Check that the alert has fired without a break, but ignore its label `kind`. For a dead database, that label
    # changes from `database_down` to `database_unfit` when no participant for it can connect to a coordinator.
    pauses = monitoring.pauses({name: value for name, value in incident.alert.items() if name != "kind"}, since=told)
    assert not pauses, f"the alert was not firing at these seconds after the notification: {pauses}"
    run.notes += _compare_nodes(scene, incident)

    incident.cure(Runbook(scene, notification))
    cured = time.time()
    until(
        "the problems are gone",
        lambda: [each for node in scene.running_nodes() for each in scene.problems(node)],
        is_empty,
    )
    until("the alerts have cleared", monitoring.firing, is_empty)
    run.notes.append(f"cleared {time.time() - cured:.0f} s after the cure; fired: {_names(monitoring.ever_firing())}")
    run.notes.append(f"notified: {_names([each.labels for each in pager.notifications])}")
    scene.wait_for_sales()

    calls = pager.groups("page")
    assert len(calls) == int(incident.alert["severity"] == "page"), f"a person was called for each of {calls}"
    run.counters["cured"] = 1


def _compare_nodes(scene: Scene, incident: Incident) -> Iterator[str]:
    """Checks that all running coordinators show the same problems, in their lists and in their metrics.

    Also checks that `pactum check` fails at each coordinator. Yields a line of text for each problem.
    """
    nodes = scene.running_nodes()

    def are_same(lists: list[list[dict[str, object]]]) -> bool:
        first, *others = (list(map(_shared, problems)) for problems in lists)
        return bool(first) and all(other == first for other in others)

    problems, *_ = until("the nodes list the same problems", lambda: list(map(scene.problems, nodes)), are_same)
    counts = [each["transactions_affected"] for each in problems]
    assert max(counts) >= incident.transactions, f"too few transactions are affected: {problems}"
    yield from (
        "{id} on {host!r}, with {transactions_affected} transactions: {cause}".format_map(each) for each in problems
    )

    partial = f"count by (kind, part, host, severity) (pactum_problem_age_seconds) != {len(nodes)}"
    until("the nodes have the same gauges", lambda: scene.monitoring.query(partial), is_empty)
    for node in nodes:
        answer = node.attempt("check")
        assert answer.code in (1, 2) and problems[0]["part"] in answer.text, f"`check` at {node.name}: {answer}"


def _shared(problem: dict[str, object]) -> list[object]:
    """Returns the fields of a problem that all coordinators must report alike.

    The count of affected transactions is left out, because it may grow between two queries.
    """
    # Do not compare the start time of an outage of the decision log. Coordinators agree on a start time through that
    # log, so they cannot agree while it is down.
    start = [] if problem["kind"] == "log_unavailable" else ["since"]
    return [problem[key] for key in ("id", "severity", "host", "cause", "next", "actions", *start)]


def _stay_healthy(scene: Scene, minutes: float, run: Run) -> None:
    def restart_relay() -> None:
        scene.relay.stop()
        scene.start_relay()

    kinds, end, restarts = [*scene.site.copies, "relay"], time.monotonic() + 60 * minutes, 0
    while time.monotonic() < end:
        kind = kinds[restarts % len(kinds)]
        restart_relay() if kind == "relay" else deploy(scene.site, "restart", kind)
        restarts += 1
        time.sleep(CALM)

    # A problem that lasts only briefly raises no alert. So list all problems that Prometheus has seen, for the report.
    listed = scene.monitoring.query("max by (kind, part) (max_over_time(pactum_problem_age_seconds[1d]))")
    failed = sum(request.status not in (0, 200) for request in scene.load.requests)
    run.notes.append(f"{restarts} rolling restarts; {failed} of {len(scene.load.requests)} requests failed")
    run.notes.append(f"problems in any scrape: {listed}")

    scene.wait_for_sales()
    assert not scene.monitoring.ever_firing(), f"alerts have fired: {scene.monitoring.ever_firing()}"
    run.counters |= {"healthy_minutes": int(minutes), "healthy_restarts": restarts}


def _names(alerts: list[Labels]) -> str:
    return ", ".join(sorted({f"{each['alertname']} {each.get('kind', '')}".strip() for each in alerts}))

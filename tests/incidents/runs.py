"""The course of a run with an incident, and of a healthy one."""

import shutil
import time
import traceback
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from runbooks.support import processes, until
from traffic.checker import check_rows
from traffic.events import deploy

from .cases import CASES, Incident
from .monitoring import Labels
from .runbook import Runbook
from .scenes import Scene

#: Seconds between two rolling restarts of a healthy site.
CALM = 20


@dataclass(frozen=True)
class Options:
    seconds: float
    minutes: float
    logs: Path


@dataclass
class Run:
    name: str
    notes: list[str] = field(default_factory=list)
    #: For tests/gate.txt.
    counters: dict[str, int] = field(default_factory=dict)
    failure: str | None = None


def perform(options: Options, name: str) -> Run:
    """A process can perform only one run, since it ends by stopping all that it has started."""
    run, home = Run(name), options.logs / name
    shutil.rmtree(home, ignore_errors=True)
    home.mkdir(parents=True)

    with processes.cleanup:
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
    # A dead database counts as unfit once no participant can attach for it.
    pauses = monitoring.pauses({name: value for name, value in incident.alert.items() if name != "kind"}, since=told)
    assert not pauses, f"the alert was not firing at these seconds after the notification: {pauses}"
    run.notes += _compare_nodes(scene, incident)

    incident.cure(Runbook(scene, notification))
    cured = time.time()
    until("the problems are gone", lambda: [each for node in scene.nodes for each in scene.problems(node)], _is_empty)
    until("the alerts have cleared", monitoring.firing, _is_empty)
    run.notes.append(f"cleared {time.time() - cured:.0f} s after the cure; fired: {_names(monitoring.ever_firing())}")
    run.notes.append(f"notified: {_names([each.labels for each in pager.notifications])}")
    scene.wait_for_sales()

    calls = pager.groups("page")
    assert len(calls) == int(incident.alert["severity"] == "page"), f"a person was called for each of {calls}"
    run.counters["cured"] = 1


def _compare_nodes(scene: Scene, incident: Incident) -> Iterator[str]:
    """Each running node has the same problems in its list and in its gauges, and fails `check`. Yields their causes."""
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
    until("the nodes have the same gauges", lambda: scene.monitoring.query(partial), _is_empty)
    for node in nodes:
        code, text = scene.ask(node, "check")
        assert code in (1, 2) and problems[0]["part"] in text, f"`check` at {node.name} exits with {code}:\n{text}"


def _shared(problem: dict[str, object]) -> list[object]:
    """What must be equal at all nodes. The number of affected transactions may grow between two commands."""
    # Without the log, the nodes cannot agree on a start.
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

    # A problem that lasts less than a minute raises no alert.
    listed = scene.monitoring.query("max by (kind, part) (max_over_time(pactum_problem_age_seconds[1d]))")
    failed = sum(request.status not in (0, 200) for request in scene.load.requests)
    run.notes.append(f"{restarts} rolling restarts; {failed} of {len(scene.load.requests)} requests failed")
    run.notes.append(f"problems in any scrape: {listed}")

    scene.wait_for_sales()
    assert not scene.monitoring.ever_firing(), f"alerts have fired: {scene.monitoring.ever_firing()}"
    run.counters |= {"healthy_minutes": int(minutes), "healthy_restarts": restarts}


def _is_empty(found: object) -> bool:
    return not found


def _names(alerts: list[Labels]) -> str:
    return ", ".join(sorted({f"{each['alertname']} {each.get('kind', '')}".strip() for each in alerts}))

"""The *incidents*: failures that the tests cause on purpose, to check the alerts and the runbooks.

Each function causes one incident in a `Scene`, which is a test deployment with two coordinators and the databases
`orders` and `stock`. It returns the alert that must fire, and a function `cure` that repairs the failure.
"""

import contextlib
import socket
import sys
from collections.abc import Callable
from dataclasses import dataclass

import psycopg
from kit import ENVIRONMENT, ROOT, cleanup, start, temporary_directory, until
from runbooks.servers import connect, escape
from traffic.events import OtherPrograms, outage

from .monitoring import Labels
from .runbook import Runbook
from .scenes import HELD, Scene


@dataclass(frozen=True)
class Incident:
    #: Labels that the expected alert must have.
    alert: Labels
    cure: Callable[[Runbook], None]
    #: Whether the test restarts both coordinators during the incident. Some incidents, such as an outage of the
    #: decision log, would prevent that restart.
    restarts_nodes: bool = False
    #: The least number of transactions that the incident must affect.
    transactions: int = 0
    #: The alert's summary must contain the values of these labels.
    named: tuple[str, ...] = ("part", "host")


def problem(kind: str, part: str, severity: str = "page") -> Labels:
    return {"alertname": "PactumProblem", "severity": severity, "kind": kind, "part": part}


def server_fails(how: str, part: str) -> Callable[[Scene], Incident]:
    def stage(scene: Scene) -> Incident:
        failure = cleanup.enter_context(contextlib.ExitStack())
        failure.enter_context(outage(scene.site, how, part))

        def cure(runbook: Runbook) -> None:
            runbook.says("Start or repair")
            failure.close()

        return Incident(problem("log_unavailable" if part == "log" else "database_down", part), cure)

    return stage


def eight_wait_for_stock(scene: Scene) -> Incident:
    with scene.committing(8):
        scene.stock.crash()

    def cure(runbook: Runbook) -> None:
        runbook.says("Start or repair")
        scene.stock.start()

    return Incident(problem("database_down", "stock"), cure, restarts_nodes=True, transactions=8)


def connections_are_full(scene: Scene) -> Incident:
    """Uses up all free connections of `stock` and the log. A full `orders` would be a second problem.

    That alone would not affect the connections that Pactum has open already. So first close those to `stock`, as a
    failover would.
    """
    others = cleanup.enter_context(OtherPrograms(scene.site, spared="orders"))
    scene.stock.lock_out()
    others.fill()
    scene.stock.let_in()

    def cure(runbook: Runbook) -> None:
        for server in scene.site.servers.values():
            runbook.sql(
                server, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'NAME'", "other"
            )

    return Incident({"alertname": "PactumProblem", "severity": "page", "part": "stock"}, cure)


def prepared_transactions_are_off(scene: Scene) -> Incident:
    scene.stock.sql("ALTER SYSTEM SET max_prepared_transactions = 0")

    # With max_prepared_transactions = 0, PostgreSQL cannot start if it has a prepared transaction. So stop it while
    # holding a table lock, which waits until all prepared transactions have ended and keeps new ones out.
    with contextlib.closing(connect(scene.stock.port)) as session:
        session.execute("BEGIN; LOCK TABLE sales IN EXCLUSIVE MODE")
        scene.stock.stop()
    scene.stock.start()

    def cure(runbook: Runbook) -> None:
        runbook.sql(scene.stock, "ALTER SYSTEM SET max_prepared_transactions = 100")
        runbook.says("restart PostgreSQL")
        scene.stock.restart()

    return Incident(problem("database_unfit", "stock"), cure)


def branch_is_rolled_back(scene: Scene) -> Incident:
    with scene.committing(1) as [branch]:
        scene.stock.sql(f"ROLLBACK PREPARED '{branch}'")

    def cure(runbook: Runbook) -> None:
        runbook.says("Correct the data")
        scene.stock.sql(f"INSERT INTO sales VALUES ({HELD})")
        runbook.run("pactum problem forget heuristic:PART --reason TEXT")

    return Incident(problem("heuristic", "stock"), cure, restarts_nodes=True, transactions=1)


def dismiss_suspect_rows(runbook: Runbook) -> None:
    runbook.run("pactum problem dismiss rows_suspect:PART --reason TEXT")


def commit_is_out_of_order(scene: Scene) -> Incident:
    with scene.committing(1):
        scene.stock.crash()
    unblock = "problem", "unblock", "database_down:stock", "--reason=stock is down until noon", "--yes"
    until("orders has committed", lambda: scene.nodes[0].attempt(*unblock), lambda _: HELD in scene.orders.rows())
    scene.stock.start()

    alert = problem("rows_suspect", "stock")
    return Incident(alert, dismiss_suspect_rows, restarts_nodes=True, transactions=1)


def branch_escapes(scene: Scene) -> Incident:
    with connect(scene.nodes[0].port, "stock", "shop") as client, contextlib.suppress(psycopg.Error):
        for statement in "BEGIN", "SELECT pactum.begin()", f"INSERT INTO sales VALUES ({HELD})":
            client.execute(statement)
        escape(client)

    return Incident(problem("rows_suspect", "stock"), dismiss_suspect_rows, restarts_nodes=True)


def commit_hook_fails(scene: Scene) -> Incident:
    folder = temporary_directory()
    coordinators = ",".join(f"http://127.0.0.1:{node.port}" for node in scene.nodes)
    variables = {"FOLDER": str(folder), "COORDINATORS": coordinators}
    command = [sys.executable, "-B", "-m", "incidents.store"]
    start(command, scene.site.home / "store.log", env=ENVIRONMENT | variables, cwd=ROOT / "tests")
    until("the store sells", lambda: list(folder.glob("*.sold")))
    (folder / "broken").touch()

    def cure(runbook: Runbook) -> None:
        runbook.run("pactum problem retry KIND:PART --reason TEXT")
        runbook.says("Remove the cause")
        (folder / "broken").unlink()

    return Incident(problem("branches_failing", "tickets"), cure, restarts_nodes=True, transactions=1, named=("part",))


def relay_is_killed(scene: Scene) -> Incident:
    scene.relay.kill()

    def cure(runbook: Runbook) -> None:
        runbook.says("Start the relay")
        scene.start_relay()

    alert = {"alertname": "PactumOutboxUnseen", "severity": "page", "instance": f"127.0.0.1:{scene.relay.monitor}"}
    return Incident(alert, cure, named=("instance",))


def service_is_killed(scene: Scene) -> Incident:
    copies = scene.site.copies["service"]
    with scene.committing(2):
        for copy in copies:
            copy.kill()

    def cure(runbook: Runbook) -> None:
        runbook.says("Start the gateway or service")
        for copy in copies:
            copy.start()

    return Incident(problem("participant_absent", "stock"), cure, restarts_nodes=True, transactions=2)


def vanished(pid: int) -> Labels:
    return problem("process_vanished", f"{socket.gethostname()}/{pid}", severity="ticket")


def node_is_killed(scene: Scene) -> Incident:
    node = scene.nodes[0]
    with scene.committing(2):
        node.kill()

    def cure(runbook: Runbook) -> None:
        runbook.says("Start it again")
        node.start()

    return Incident(vanished(node.process.pid), cure)


def copy_is_killed(scene: Scene) -> Incident:
    copy = scene.nodes[0]
    copy.kill()

    def cure(runbook: Runbook) -> None:
        runbook.run("pactum problem dismiss KIND:PART --reason TEXT")
        runbook.says("remove it from Prometheus's targets")
        ports = [node.admin for node in scene.nodes]
        scene.monitoring.replace_targets(ports, ports[1:])

    return Incident(vanished(copy.process.pid), cure)


#: All incidents by name. The part of a name before the dot chooses the test deployment from tests/traffic/sites.py.
CASES: dict[str, Callable[[Scene], Incident]] = {
    "django.log-down": server_fails("refusing", "log"),
    "rust.log-silent": server_fails("silent", "log"),
    "python.stock-silent": server_fails("silent", "stock"),
    "rust.orders-down": server_fails("refusing", "orders"),
    "django.eight-waiting": eight_wait_for_stock,
    "django.full-connections": connections_are_full,
    "django.no-prepared": prepared_transactions_are_off,
    "rust.no-prepared": prepared_transactions_are_off,
    "django.rolled-back": branch_is_rolled_back,
    "rust.out-of-order": commit_is_out_of_order,
    "django.escaped": branch_escapes,
    "python.failing-hook": commit_hook_fails,
    "django.killed-relay": relay_is_killed,
    "rust.killed-service": service_is_killed,
    "django.killed-node": node_is_killed,
    "python.killed-copy": copy_is_killed,
}

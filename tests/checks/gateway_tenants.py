"""Measures a gateway with a database for each tenant. It fails on counts, and only prints times."""

import os
import re
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
from gateway_tenants_stage import Stage, TenantGateway, seconds_until, url
from kit import ENVIRONMENT, PACTUM, Coordinator, Postgres, Program, attempt, run, say, side_by_side
from kit.sql import Connection, value

SESSIONS_MAX = 10
PROBE_SECONDS = 0.1

#: Probes come in a burst every 15 s. The count covers four whole periods, so it does not matter when it begins.
IDLE_SECONDS = 60

#: An idle gateway's statements per second may grow by this factor with the tenants, since the count is noisy.
GROWTH_MAX = 1.5


def join(root: Connection, context: str, branch: Connection) -> None:
    value(root, "SELECT pactum.include(%s)", value(branch, "SELECT pactum.join(%s)", context))


def write_in_all(stage: Stage, first: TenantGateway, second: TenantGateway) -> None:
    """Eight clients commit in each database and its neighbour."""

    def write(number: int) -> None:
        with first.connect(stage.names[number]) as root, second.connect(stage.names[number - 1]) as branch:
            join(root, value(root, "SELECT pactum.begin()"), branch)
            for connection in (root, branch):
                connection.execute("INSERT INTO items VALUES (1)")

    side_by_side(8, write, range(len(stage.names)))


def idle(stage: Stage) -> tuple[int, float, float]:
    """Watches an idle gateway. Returns its most sessions, and its statements per second for tenants and for the log."""
    # The log closes its surplus sessions after 10 s. Each database that has had work is probed once more, at most 15 s
    # later, and the probes take turns.
    time.sleep(18 + len(stage.names) * PROBE_SECONDS)
    stage.server.psql("ALTER SYSTEM SET log_statement = 'all'", "SELECT pg_reload_conf()")
    offset = len(stage.server.printed())
    began = time.monotonic()
    sessions = 0
    while time.monotonic() < began + IDLE_SECONDS:
        sessions = max(sessions, stage.sessions())
        time.sleep(0.5)
    logged = stage.server.printed()[offset:]
    seconds = time.monotonic() - began
    stage.server.psql("ALTER SYSTEM RESET log_statement", "SELECT pg_reload_conf()")
    assert sessions <= SESSIONS_MAX, f"An idle gateway has {sessions} sessions."
    logins = re.findall(r"^(t|log)\d* LOG:  (?:statement|execute)", logged, re.MULTILINE)
    return sessions, logins.count("t") / seconds, logins.count("log") / seconds


def ask(coordinator: Program, *words: str) -> str:
    answer = attempt([PACTUM, *words, f"--server=http://127.0.0.1:{coordinator.admin}"], env=ENVIRONMENT)
    assert answer.code != 2, answer.text
    return answer.text


def operate(stage: Stage, coordinator: Program) -> None:
    places = [f"--database={url(stage.names[-1], stage.server.port)}", f"--log={url('log', stage.server.port)}"]
    for words in (["status"], ["doctor"], ["quarantine", "list"], ["branch", "list", *places]):
        shown = ask(coordinator, *words)
        assert not re.search("did not answer|could not find out|cannot take part", shown), shown


def deadlock(stage: Stage, gateway: TenantGateway) -> None:
    names = stage.names[1:3]
    roots = [gateway.connect(name) for name in names]
    branches = [gateway.connect(name) for name in reversed(names)]
    for root, branch in zip(roots, branches, strict=True):
        join(root, value(root, "SELECT pactum.begin(120)"), branch)
        root.execute("LOCK items")

    def lock(branch: Connection) -> str:
        try:
            branch.execute("LOCK items")
        except psycopg.Error as error:
            return str(error.sqlstate)
        return "locked"

    results = sorted(side_by_side(2, lock, branches))
    assert results == ["40001", "locked"], f"A deadlock has ended with {results}."
    for connection in roots + branches:
        connection.close()


def kill_with_branches(stage: Stage, gateway: TenantGateway) -> None:
    """Leaves a prepared branch in each of the last 60 databases."""
    root = gateway.connect(stage.names[0])
    context = value(root, "SELECT pactum.begin(600)")
    for name in stage.names[1:][-60:]:
        with gateway.connect(name) as branch:
            join(root, context, branch)
            branch.execute("INSERT INTO items VALUES (2)")
    gateway.kill()
    root.close()


def recovered(stage: Stage) -> float:
    return seconds_until("all branches have ended", lambda: stage.count("pg_prepared_xacts") == 0)


def takeover_and_restart(stage: Stage, first: TenantGateway) -> None:
    second = stage.gateway()
    write_in_all(stage, first, second)
    kill_with_branches(stage, first)
    say(f"A second gateway has ended the branches of a killed one after {recovered(stage):.1f} s.")
    kill_with_branches(stage, second)
    with ThreadPoolExecutor(1) as watcher:
        seconds = watcher.submit(recovered, stage)
        gateway = stage.gateway()
        say(f"A restarted gateway has ended them after {seconds.result():.1f} s.")
    stage.server.restart()
    # Wait for a new health check, since the gateway may still report its health from before the restart.
    time.sleep(6)
    seconds_until("all are served after a restart of the server", gateway.serves_all)
    write_in_all(stage, gateway, gateway)
    gateway.kill()


def coordinator_and_failover(stage: Stage) -> None:
    """Restarts a separate coordinator. Then promotes a standby that has got no changes, which loses commits."""
    primary, standby = stage.server, Postgres(stage.server.output, in_memory=False)
    primary.stop()
    run(["cp", "-a", primary.data, standby.data])
    (standby.data / "standby.signal").touch()
    standby.start()
    primary.start()

    coordinator = Coordinator(stage.log, [os.environ.get("COORDINATOR", PACTUM)])
    coordinator.start(f"--log={Postgres.on_disk().url}")
    gateway = stage.gateway(f"--coordinator={coordinator.url}", standby=standby)
    coordinator.kill()
    coordinator.start()
    seconds = seconds_until("all are attached", gateway.serves_all)
    say(f"All are attached {seconds:.1f} s after a restart of the coordinator.")
    operate(stage, coordinator)
    with gateway.connect(stage.names[-1]) as root:
        value(root, "SELECT pactum.begin()")
        root.execute("INSERT INTO items VALUES (3)")
    sessions, statements, _ = idle(stage)
    say(f"With two hosts and a coordinator elsewhere: {sessions} sessions, {statements:.1f} statements a second.")

    primary.stop()
    stage.server = standby
    standby.psql("SELECT pg_promote()")
    seconds = seconds_until("a lost commit is found", lambda: stage.names[-1] in ask(coordinator, "heuristic", "list"))
    say(f"A lost commit was found {seconds:.1f} s after a failover.")
    seconds_until("all are served after a failover", gateway.serves_all)
    with psycopg.connect(url(stage.names[-1], standby.port)) as direct:
        assert value(direct, "SELECT count(*) FROM items WHERE id = 2") == 0, "An aborted branch has committed."


def check(target: Path) -> int:
    stage = Stage(target)
    sizes = [int(size) for size in os.environ.get("TENANTS", "5 50 500").split()]
    rates = []
    say("| Databases | Idle sessions | Idle statements per second | The same of the log | Start | Memory |")
    for size in sizes:
        stage.grow(size)
        gateway = stage.gateway()
        write_in_all(stage, gateway, gateway)
        operate(stage, gateway)
        sessions, rate, of_log = idle(stage)
        costs = f"{gateway.start_seconds:.1f} s | {gateway.mebibytes()} MiB"
        say(f"| {size} | {sessions} | {rate:.1f} | {of_log:.1f} | {costs} |")
        rates.append(rate)
        assert 0 < rate <= rates[0] * GROWTH_MAX, "The statements grow with the databases."
        if size != sizes[-1]:
            gateway.kill()
    deadlock(stage, gateway)
    takeover_and_restart(stage, gateway)
    coordinator_and_failover(stage)
    assert stage.server.output
    refusals = re.findall(rb"too many clients|connection slots are reserved", stage.server.output.read_bytes())
    assert not refusals, f"The server was full {len(refusals)} times."
    return len(stage.names)


if __name__ == "__main__":
    print(check(Path(sys.argv[1])))

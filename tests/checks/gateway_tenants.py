"""Measures a gateway with a database for each tenant. It fails on counts, and only prints times."""

import os
import re
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
from gateway_stage import ENVIRONMENT, postgres, processes, report, say, start_server
from gateway_tenants_stage import Connection, Process, Stage, until, url, value

SESSIONS_MAX = 10
IDLE_SECONDS = 20

#: The questions of one round may need one overview more or less.
GROWTH_MAX = 1.5


def require(is_true: object, failure: str) -> None:
    if not is_true:
        sys.exit(failure)


def join(root: Connection, context: str, branch: Connection) -> None:
    value(root, "SELECT pactum.include(%s)", value(branch, "SELECT pactum.join(%s)", context))


def write_in_all(stage: Stage, first: Process, second: Process) -> None:
    """Eight clients commit in each database and its neighbour."""

    def write(number: int) -> None:
        with first.connect(stage.names[number]) as root, second.connect(stage.names[number - 1]) as branch:
            join(root, value(root, "SELECT pactum.begin()"), branch)
            for connection in (root, branch):
                connection.execute("INSERT INTO items VALUES (1)")

    with ThreadPoolExecutor(8) as clients:
        list(clients.map(write, range(len(stage.names))))


def idle(stage: Stage) -> tuple[int, float, float]:
    """The most sessions, and the statements per second in the tenants' databases and in the log's."""
    # The log closes its surplus sessions after 10 s.
    time.sleep(13)
    stage.server.sql("ALTER SYSTEM SET log_statement = 'all'", "SELECT pg_reload_conf()")
    offset = stage.server_log.stat().st_size
    began = time.monotonic()
    sessions = 0
    while time.monotonic() < began + IDLE_SECONDS:
        sessions = max(sessions, stage.sessions())
        time.sleep(0.5)
    logged = stage.server_log.read_bytes()[offset:]
    seconds = time.monotonic() - began
    stage.server.sql("ALTER SYSTEM RESET log_statement", "SELECT pg_reload_conf()")
    require(sessions <= SESSIONS_MAX, f"An idle gateway has {sessions} sessions.")
    logins = re.findall(rb"^(t|log)\d* LOG:  (?:statement|execute)", logged, re.MULTILINE)
    return sessions, logins.count(b"t") / seconds, logins.count(b"log") / seconds


def ask(stage: Stage, coordinator: Process, *words: str) -> str:
    command = [stage.command, *words, "--server", coordinator.addresses["admin"]]
    ended = subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, check=False)
    require(ended.returncode != 2, ended.stderr)
    return ended.stdout + ended.stderr


def operate(stage: Stage, coordinator: Process) -> None:
    places = [f"--database={url(stage.names[-1], stage.port)}", f"--log={url('log', stage.port)}"]
    for words in (["status"], ["doctor"], ["quarantine", "list"], ["branch", "list", *places]):
        shown = ask(stage, coordinator, *words)
        require(not re.search("did not answer|could not find out|cannot take part", shown), shown)


def deadlock(stage: Stage, gateway: Process) -> None:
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

    with ThreadPoolExecutor(2) as clients:
        results = sorted(clients.map(lock, branches))
    require(results == ["40001", "locked"], f"A deadlock has ended with {results}.")
    for connection in roots + branches:
        connection.close()


def kill_with_branches(stage: Stage, gateway: Process) -> None:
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
    return until("all branches have ended", lambda: stage.count("pg_prepared_xacts") == 0)


def takeover_and_restart(stage: Stage, first: Process) -> None:
    second = stage.gateway()
    write_in_all(stage, first, second)
    kill_with_branches(stage, first)
    say(f"A second gateway has ended the branches of a killed one after {recovered(stage):.1f} s.")
    kill_with_branches(stage, second)
    with ThreadPoolExecutor(1) as watcher:
        seconds = watcher.submit(recovered, stage)
        gateway = stage.gateway()
        say(f"A restarted gateway has ended them after {seconds.result():.1f} s.")
    stage.stop_postgres()
    stage.start_postgres(stage.directory / "server/data", stage.port)
    # Its health may still be that of before the restart.
    time.sleep(6)
    until("all are served after a restart of the server", gateway.serves_all)
    write_in_all(stage, gateway, gateway)
    gateway.kill()


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def coordinator_and_failover(stage: Stage) -> None:
    """The URLs list a standby that never gets any changes. So its promotion loses commits."""
    data, copy = (stage.directory / "server" / name for name in ("data", "copy"))
    stage.stop_postgres()
    processes.run(["cp", "-a", data, copy])
    (copy / "standby.signal").touch()
    standby = free_port()
    stage.start_postgres(copy, standby)
    stage.start_postgres(data, stage.port)

    log = start_server(stage.directory / "log")
    program = os.environ.get("COORDINATOR", stage.command)
    serve = [program, "serve", f"--log={log.url}", f"--listen=127.0.0.1:{free_port()}"]
    coordinator = Process(stage.log, *serve)
    gateway = stage.gateway(f"--coordinator={coordinator.addresses['public']}", standby=standby)
    coordinator.kill()
    coordinator = Process(stage.log, *serve)
    say(f"All are attached {until('all are attached', gateway.serves_all):.1f} s after a restart of the coordinator.")
    operate(stage, coordinator)
    with gateway.connect(stage.names[-1]) as root:
        value(root, "SELECT pactum.begin()")
        root.execute("INSERT INTO items VALUES (3)")
    sessions, statements, _ = idle(stage)
    say(f"With two hosts and a coordinator elsewhere: {sessions} sessions, {statements:.1f} statements a second.")

    stage.stop_postgres()
    stage.port = standby
    with psycopg.connect(postgres.url(standby)) as admin:
        admin.execute("SELECT pg_promote()")
    seconds = until("a lost commit is found", lambda: stage.names[-1] in ask(stage, coordinator, "heuristic", "list"))
    say(f"A lost commit was found {seconds:.1f} s after a failover.")
    until("all are served after a failover", gateway.serves_all)
    with psycopg.connect(url(stage.names[-1], standby)) as direct:
        require(value(direct, "SELECT count(*) FROM items WHERE id = 2") == 0, "An aborted branch has committed.")


def check(command: str, target: Path) -> int:
    stage = Stage(command, target)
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
        require(0 < rate <= rates[0] * GROWTH_MAX, "The statements grow with the databases.")
        if size != sizes[-1]:
            gateway.kill()
    deadlock(stage, gateway)
    takeover_and_restart(stage, gateway)
    coordinator_and_failover(stage)
    refusals = re.findall(rb"too many clients|connection slots are reserved", stage.server_log.read_bytes())
    require(not refusals, f"The server was full {len(refusals)} times.")
    return len(stage.names)


if __name__ == "__main__":
    report(check)

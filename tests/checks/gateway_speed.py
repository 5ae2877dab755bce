"""Measures pgbench through the gateway and through PgBouncer, and transfers through the gateway and by hand.

Each round measures both sides of a ratio, and every other round in the opposite order.
"""

import random
import re
import socket
import statistics
import sys
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import psycopg
from gateway_stage import postgres, processes, report, say, start_gateway

ROUNDS, SECONDS = 7, 2
#: The rate of pgbench through the gateway must be at least this part of that through PgBouncer.
GUARD = 0.8
#: A missed goal is reported, and fails nothing.
PGBENCH_GOAL, TRANSFER_GOAL = 1.0, 0.7
#: The options of pgbench.
LOADS = [
    "--select-only --protocol=simple --client=1",
    "--select-only --protocol=simple --client=16",
    "--select-only --protocol=prepared --client=16",
    "--builtin=simple-update --protocol=extended --client=16",
]
CLIENTS = [1, 16]
CHANGE = "UPDATE accounts SET balance = balance + %s WHERE id = %s"

Connection = psycopg.Connection[tuple[Any, ...]]
Transfer = Callable[[Connection, Connection, Connection], None]


def start_pgbouncer(directory: Path, server: Any) -> int:
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port: int = free.getsockname()[1]
    (directory / "users").write_text(f'"postgres" "{postgres.PASSWORD}"\n')
    (directory / "pgbouncer.ini").write_text(
        f"[databases]\npostgres = host=127.0.0.1 port={server.port}\n"
        f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\npool_mode = session\n"
        f"auth_type = scram-sha-256\nauth_file = {directory / 'users'}\n"
        # Each client gets a new server process, as at the gateway. A used one has its memory mapped, and is faster.
        "server_lifetime = 0\n"
    )
    processes.start(["pgbouncer", "--quiet", directory / "pgbouncer.ini"], **postgres.account())

    def listens() -> bool:
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", port)) == 0

    processes.wait_until(listens, "PgBouncer did not start in time")
    return port


def pgbench(url: str, options: str) -> str:
    return str(processes.run(["pgbench", *options.split(), url]))


def rate_of_pgbench(url: str, load: str) -> float:
    """The first second does not count, since PgBouncer logs in at the server only then."""
    output = pgbench(url, f"--no-vacuum --time={1 + SECONDS} --progress=1 {load}")
    return statistics.mean(map(float, re.findall(r"^progress: .* s, ([\d.]+) tps", output, re.MULTILINE)[1:]))


def change(bank: Connection, amount: int) -> None:
    bank.execute(CHANGE, [amount, random.randint(1, postgres.ACCOUNTS)])


def with_gateway(first: Connection, second: Connection, _: Connection) -> None:
    with first.transaction():
        context = first.execute("SELECT pactum.begin()").fetchall()[0]
        change(first, -1)
        with second.transaction():
            branch = second.execute("SELECT pactum.join(%s)", context).fetchall()[0]
            change(second, 1)
        first.execute("SELECT pactum.include(%s)", branch)


def by_hand(first: Connection, second: Connection, log: Connection) -> None:
    gid = uuid.uuid4()
    for bank, amount in ((first, -1), (second, 1)):
        bank.execute("BEGIN")
        change(bank, amount)
    for bank in (first, second):
        bank.execute(f"PREPARE TRANSACTION '{gid}'", prepare=False)
    log.execute("INSERT INTO hand_written_decisions VALUES (%s)", [gid])
    for bank in (first, second):
        bank.execute(f"COMMIT PREPARED '{gid}'", prepare=False)


def client(transfer: Transfer, urls: list[str], start: float) -> int:
    """Counts the transfers that end in the measured time. Those before it warm the connections up."""
    first, second, log = (psycopg.connect(url, autocommit=True) for url in urls)
    count = 0
    with first, second, log:
        while time.time() < start + SECONDS:
            transfer(first, second, log)
            count += start <= time.time() < start + SECONDS
    return count


def rate_of_transfers(transfer: Transfer, urls: list[str], clients: int) -> float:
    with ProcessPoolExecutor(clients) as pool:
        return sum(pool.map(partial(client, transfer, urls), [time.time() + 1] * clients)) / SECONDS


def compare(what: str, goal: float, ours: Callable[[], float], theirs: Callable[[], float]) -> float:
    rounds = []
    for number in range(ROUNDS):
        rates = {side: side() for side in ((ours, theirs) if number % 2 else (theirs, ours))}
        rounds.append((rates[ours], rates[theirs]))
    ratios = [a / b for a, b in rounds]
    a, b = (statistics.median(side) for side in zip(*rounds, strict=True))
    ratio = statistics.median(ratios)
    say(f"{what}: {ratio:.2f} ({min(ratios):.2f} to {max(ratios):.2f}); {a:.0f} and {b:.0f} per second")
    if ratio < goal:
        say(f"goal missed: {what}: {ratio:.2f} of {goal}")
    return ratio


def check(command: str, _: Path) -> int:
    directory = postgres.temporary_directory()
    first, second = banks = [postgres.bank(directory / name, max(CLIENTS)) for name in ("first", "second")]
    log = postgres.log(directory / "log")
    port = start_gateway(command, log.url, {"first": first.url, "second": second.url})
    through = [f"{postgres.url(port).rpartition('/')[0]}/{name}" for name in ("first", "second")]
    pooled = postgres.url(start_pgbouncer(directory, first))
    pgbench(first.url, "--initialize --scale=4 --quiet")

    ratios = [
        compare(
            f"pgbench {load}, to PgBouncer",
            PGBENCH_GOAL,
            *(partial(rate_of_pgbench, url, load) for url in (through[0], pooled)),
        )
        for load in LOADS
    ]
    for clients in CLIENTS:
        ours = partial(rate_of_transfers, with_gateway, [*through, log.url], clients)
        theirs = partial(rate_of_transfers, by_hand, [first.url, second.url, log.url], clients)
        compare(f"transfers, {clients} in flight, to hand-written", TRANSFER_GOAL, ours, theirs)
    postgres.audit(banks)
    if min(ratios) < GUARD:
        sys.exit(f"regression: pgbench has not reached {GUARD} of its rate through PgBouncer.")
    return len(LOADS) + len(CLIENTS)


if __name__ == "__main__":
    report(check)

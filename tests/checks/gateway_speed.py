"""Measures pgbench through the gateway and through PgBouncer, and transfers through the gateway and by hand."""

import random
import re
import statistics
import sys
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from functools import partial

import psycopg
from kit import PASSWORD, Gateway, Postgres, attempt, database_options, postgres, run, start
from kit.bank import ACCOUNTS, CHANGE, audit, start_bank, start_log, transfer_by_hand
from kit.bench import compare, in_turns
from kit.resources import free_port, server_account, temporary_directory
from kit.sql import Connection

ROUNDS, SECONDS = 7, 2
#: The check fails if pgbench's rate through the gateway, relative to its rate through PgBouncer, is below this.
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

Transfer = Callable[[Connection, Connection, Connection], None]


def start_pgbouncer(server: Postgres) -> int:
    directory, port = temporary_directory(), free_port()
    (directory / "users").write_text(f'"postgres" "{PASSWORD}"\n')
    (directory / "pgbouncer.ini").write_text(
        f"[databases]\npostgres = host=127.0.0.1 port={server.port}\n"
        f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\npool_mode = session\n"
        f"auth_type = scram-sha-256\nauth_file = {directory / 'users'}\n"
        # Give each client a new server process, as the gateway does. Reused processes would be unfairly fast.
        "server_lifetime = 0\n"
    )
    start(["pgbouncer", "--quiet", directory / "pgbouncer.ini"], ready=port, **server_account())
    return port


def rate_of_pgbench(load: str, url: str) -> float:
    """The first second does not count, since PgBouncer logs in at the server only then."""
    output = attempt(["pgbench", "--no-vacuum", f"--time={1 + SECONDS}", "--progress=1", *load.split(), url])
    assert output.code == 0, output.text
    return statistics.mean(map(float, re.findall(r"^progress: .* s, ([\d.]+) tps", output.text, re.MULTILINE)[1:]))


def any_account() -> int:
    return random.randint(1, ACCOUNTS)


def with_gateway(first: Connection, second: Connection, _: Connection) -> None:
    with first.transaction():
        context = first.execute("SELECT pactum.begin()").fetchall()[0]
        first.execute(CHANGE, [-1, any_account()])
        with second.transaction():
            branch = second.execute("SELECT pactum.join(%s)", context).fetchall()[0]
            second.execute(CHANGE, [1, any_account()])
        first.execute("SELECT pactum.include(%s)", branch)


def by_hand(first: Connection, second: Connection, log: Connection) -> None:
    transfer_by_hand(first, second, log, any_account(), any_account())


def client(transfer: Transfer, urls: list[str], start: float) -> int:
    """Counts the transfers that end in the measured time. Those before it warm the connections up."""
    first, second, log = (psycopg.connect(url, autocommit=True) for url in urls)
    count = 0
    with first, second, log:
        while time.time() < start + SECONDS:
            transfer(first, second, log)
            count += start <= time.time() < start + SECONDS
    return count


def rate_of_transfers(clients: int, way: tuple[Transfer, list[str]]) -> float:
    with ProcessPoolExecutor(clients) as pool:
        return sum(pool.map(partial(client, *way), [time.time() + 1] * clients)) / SECONDS


def check() -> int:
    first, second, log = start_bank(max(CLIENTS)), start_bank(max(CLIENTS)), start_log()
    urls = {"first": first.url, "second": second.url, "log": log.url}
    gateway = Gateway().start(*database_options(urls))
    through = [postgres.url(gateway.port, database=name) for name in ("first", "second")]
    pooled = postgres.url(start_pgbouncer(first))
    run(["pgbench", "--initialize", "--scale=4", "--quiet", first.url])

    ratios = []
    for load in LOADS:
        ours, theirs = in_turns(partial(rate_of_pgbench, load), [through[0], pooled], ROUNDS)
        ratios.append(compare(f"pgbench {load}, to PgBouncer", ours, theirs, PGBENCH_GOAL))

    ways: list[tuple[Transfer, list[str]]] = [(with_gateway, [*through, log.url]), (by_hand, list(urls.values()))]
    for clients in CLIENTS:
        ours, theirs = in_turns(partial(rate_of_transfers, clients), ways, ROUNDS)
        compare(f"transfers, {clients} in flight, to hand-written", ours, theirs, TRANSFER_GOAL)

    audit([first, second])
    if min(ratios) < GUARD:
        sys.exit(f"regression: pgbench has not reached {GUARD} of its rate through PgBouncer.")
    return len(LOADS) + len(CLIENTS)


if __name__ == "__main__":
    print(check())

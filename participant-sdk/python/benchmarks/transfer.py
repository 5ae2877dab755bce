"""Measures the processor time that this process spends on a transfer between two PostgreSQL databases.

It compares the SDK with two-phase commit by hand, with threads and with asyncio. It starts two temporary servers and a
coordinator, whose time is not counted. It needs psycopg_pool, PostgreSQL's server programs, and the command `pactum`.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import os
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import psycopg
from psycopg_pool import AsyncConnectionPool, ConnectionPool

import pactum

IN_FLIGHT = (1, 16)
#: The transfers of one way in one round.
TRANSFERS = 64
#: Each client has accounts of its own, so that none waits for a lock.
ACCOUNTS = TRANSFERS

CHANGE = "UPDATE accounts SET balance = balance + %s WHERE id = %s"
DECIDE = "INSERT INTO decisions VALUES (%s)"
SCHEMA = f"""
CREATE TABLE accounts (id int PRIMARY KEY, balance bigint NOT NULL) WITH (fillfactor = 50);
INSERT INTO accounts SELECT id, 0 FROM generate_series(0, {ACCOUNTS - 1}) AS id;
CREATE TABLE decisions (gid uuid PRIMARY KEY)"""

#: Makes the transfers of one round, with so many in flight.
Way = Callable[[int], None]


@contextlib.contextmanager
def with_threads(urls: list[str], coordinator: str) -> Iterator[tuple[Way, Way]]:
    """The ways by hand and with the SDK."""
    size = max(IN_FLIGHT)
    with (
        ConnectionPool(urls[0], min_size=size, open=True) as first,
        ConnectionPool(urls[1], min_size=size, open=True) as second,
        ConnectionPool(urls[0], min_size=size, open=True, kwargs={"autocommit": True}) as own_first,
        ConnectionPool(urls[1], min_size=size, open=True, kwargs={"autocommit": True}) as own_second,
        ConnectionPool(urls[0], min_size=size, open=True, kwargs={"autocommit": True}) as log,
        ThreadPoolExecutor(size) as threads,
    ):
        payer, payee = pactum.Postgres("payer", urls[0], pool=first), pactum.Postgres("payee", urls[1], pool=second)

        def by_hand(account: int) -> None:
            gid, one, other = uuid.uuid4(), own_first.getconn(), own_second.getconn()
            for connection, amount in ((one, -1), (other, 1)):
                connection.execute("BEGIN")
                connection.execute(CHANGE, [amount, account])
            for connection in (one, other):
                connection.execute(f"PREPARE TRANSACTION '{gid}'".encode(), prepare=False)
            deciding = log.getconn()
            deciding.execute(DECIDE, [gid])
            log.putconn(deciding)
            for connection, pool in ((one, own_first), (other, own_second)):
                connection.execute(f"COMMIT PREPARED '{gid}'".encode(), prepare=False)
                pool.putconn(connection)

        def with_sdk(account: int) -> None:
            with pactum.transaction():
                with payer.begin() as connection:
                    connection.execute(CHANGE, [-1, account])
                with payee.begin() as connection:
                    connection.execute(CHANGE, [1, account])

        def way(transfer: Callable[[int], None]) -> Way:
            def client(accounts: range) -> None:
                for account in accounts:
                    transfer(account)

            def run(in_flight: int) -> None:
                list(threads.map(client, shares(in_flight)))

            return run

        with pactum.connect(coordinator, databases=[payer, payee], strict=True):
            yield way(by_hand), way(with_sdk)


@contextlib.contextmanager
def with_asyncio(urls: list[str], coordinator: str) -> Iterator[tuple[Way, Way]]:
    """The ways by hand and with the SDK."""
    size = max(IN_FLIGHT)
    first, second = (AsyncConnectionPool(url, min_size=size, open=False) for url in urls)
    own_first, own_second, log = (
        AsyncConnectionPool(url, min_size=size, open=False, kwargs={"autocommit": True}) for url in (*urls, urls[0])
    )
    payer, payee = pactum.Postgres("payer", urls[0], pool=first), pactum.Postgres("payee", urls[1], pool=second)

    async def by_hand(account: int) -> None:
        gid, one, other = uuid.uuid4(), await own_first.getconn(), await own_second.getconn()
        for connection, amount in ((one, -1), (other, 1)):
            await connection.execute("BEGIN")
            await connection.execute(CHANGE, [amount, account])
        for connection in (one, other):
            await connection.execute(f"PREPARE TRANSACTION '{gid}'".encode(), prepare=False)
        deciding = await log.getconn()
        await deciding.execute(DECIDE, [gid])
        await log.putconn(deciding)
        for connection, pool in ((one, own_first), (other, own_second)):
            await connection.execute(f"COMMIT PREPARED '{gid}'".encode(), prepare=False)
            await pool.putconn(connection)

    async def with_sdk(account: int) -> None:
        async with pactum.transaction():
            async with payer.begin() as connection:
                await connection.execute(CHANGE, [-1, account])
            async with payee.begin() as connection:
                await connection.execute(CHANGE, [1, account])

    def way(transfer: Callable[[int], Awaitable[None]]) -> Way:
        async def client(accounts: range) -> None:
            for account in accounts:
                await transfer(account)

        async def run(in_flight: int) -> None:
            await asyncio.gather(*map(client, shares(in_flight)))

        return lambda in_flight: loop.run_until_complete(run(in_flight))

    with contextlib.closing(asyncio.new_event_loop()) as loop:
        stack = contextlib.AsyncExitStack()
        try:
            for pool in (first, second, own_first, own_second, log):
                loop.run_until_complete(stack.enter_async_context(pool))
            loop.run_until_complete(
                stack.enter_async_context(pactum.connect(coordinator, databases=[payer, payee], strict=True))
            )
            yield way(by_hand), way(with_sdk)
        finally:
            loop.run_until_complete(stack.aclose())


def shares(in_flight: int) -> list[range]:
    """The accounts of each client."""
    return [range(client, TRANSFERS, in_flight) for client in range(in_flight)]


def milliseconds(way: Way, in_flight: int) -> float:
    """The processor time for each transfer: user and system, of all threads."""
    before = time.process_time()
    way(in_flight)
    return (time.process_time() - before) * 1000 / TRANSFERS


def compare(style: str, ways: tuple[Way, Way], in_flight: int, rounds: int) -> int:
    """Prints a line of the table. Returns how often each account has paid."""
    for way in ways:
        way(in_flight)  # Opens connections, and starts threads.
    times = []
    for turn in range(rounds):
        measured = {way: milliseconds(way, in_flight) for way in (ways[::-1] if turn % 2 else ways)}
        times.append([measured[way] for way in ways])
    hand, sdk = (statistics.median(column) for column in zip(*times, strict=True))
    ratios = [with_sdk / by_hand for by_hand, with_sdk in times]
    ratio = f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
    print(f"{style:8} {in_flight:9} {hand:7.2f} ms {sdk:7.2f} ms   {ratio}", flush=True)
    return len(ways) * (rounds + 1)


def query(url: str, statement: str) -> list[tuple[Any, ...]]:
    with psycopg.connect(url, autocommit=True) as connection:
        cursor = connection.execute(statement.encode())
        return cursor.fetchall() if cursor.description else []


@contextlib.contextmanager
def running(command: list[Any], log: Path, is_ready: Callable[[], bool], **options: Any) -> Iterator[None]:
    with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output, **options) as process:
        try:
            until = time.monotonic() + 60
            while not is_ready():
                if process.poll() is not None or time.monotonic() > until:
                    sys.exit(f"{command[0]} did not start:\n{log.read_text()}")
                time.sleep(0.05)
            yield
        finally:
            process.send_signal(signal.SIGINT)


@contextlib.contextmanager
def postgres(programs: Path) -> Iterator[str]:
    """A server with accounts. Its settings for durability keep their defaults."""
    with tempfile.TemporaryDirectory(prefix="pactum-python-") as folder:
        data, options = Path(folder, "data"), dict[str, Any](cwd=folder)
        if os.geteuid() == 0:  # PostgreSQL refuses to run as root.
            options["user"] = "nobody"
            shutil.chown(folder, "nobody")
        password = uuid.uuid4().hex
        Path(folder, "password").write_text(password)
        initdb = ["--no-sync", "--auth=scram-sha-256", "--username=postgres", "--pwfile=password", str(data)]
        subprocess.run([programs / "initdb", *initdb], check=True, stdout=subprocess.DEVNULL, **options)
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        settings = ["--listen_addresses=127.0.0.1", "--unix_socket_directories=", "--max_prepared_transactions=100"]
        command = [programs / "postgres", "-D", data, f"--port={port}", *settings]
        status = data / "postmaster.pid"
        with running(
            command, Path(folder, "log"), lambda: status.exists() and "ready" in status.read_text(), **options
        ):
            url = f"postgresql://postgres:{password}@127.0.0.1:{port}/postgres?sslmode=disable"
            query(url, SCHEMA)
            yield url


@contextlib.contextmanager
def coordinator(program: str) -> Iterator[str]:
    with tempfile.TemporaryDirectory(prefix="pactum-python-") as folder:
        ready = Path(folder, "ready")
        command = [program, "dev", "--random-ports", "--data", Path(folder, "data"), "--ready-file", ready]
        with running(command, Path(folder, "log"), ready.exists):
            yield json.loads(ready.read_text())["public"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pactum", default="pactum", help="the command pactum")
    parser.add_argument("--postgres", type=Path, help="the folder of initdb and postgres (default: pg_config --bindir)")
    parser.add_argument("--rounds", type=int, default=7)
    options = parser.parse_args()
    programs = options.postgres or Path(subprocess.check_output(["pg_config", "--bindir"], text=True).strip())
    with postgres(programs) as first, postgres(programs) as second, coordinator(options.pactum) as address:
        print("style    in flight    by hand        SDK   ratio: median (range)")
        paid = 0
        for style, opened in (("threads", with_threads), ("asyncio", with_asyncio)):
            with opened([first, second], address) as ways:
                paid += sum(compare(style, ways, in_flight, options.rounds) for in_flight in IN_FLIGHT)
        for url, balance in ((first, -paid), (second, paid)):
            found = query(url, "SELECT DISTINCT balance, (SELECT count(*) FROM pg_prepared_xacts) FROM accounts")
            if found != [(balance, 0)]:
                sys.exit(f"each balance should be {balance}, and no branch prepared; found: {found}")
        print("All balances are right, and no branch is left prepared.")


if __name__ == "__main__":
    main()

"""Measures the processor time that this process spends on a transfer between two PostgreSQL databases.

It compares the SDK with two-phase commit by hand, with threads and with asyncio. It starts two temporary servers and a
coordinator, whose time is not counted. It needs psycopg_pool, PostgreSQL's server programs, and the command `pactum`.
"""

import argparse
import asyncio
import contextlib
import os
import sys
import time
import uuid
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from psycopg_pool import AsyncConnectionPool, ConnectionPool

import pactum

sys.path.append(str(Path(__file__).resolve().parents[3] / "tests/python"))

from kit import Coordinator, expect, temporary_directory  # noqa: E402
from kit.bank import BALANCE, CHANGE, DECIDE, start_bank, transfer_by_hand  # noqa: E402
from kit.bench import compare, in_turns  # noqa: E402

IN_FLIGHT = (1, 16)
#: The transfers of one way in one round. Each has its own account, so that none waits for a lock.
TRANSFERS = 64

#: Makes the transfers of one round, with so many in flight.
Way = Callable[[int], None]


@contextlib.contextmanager
def with_threads(urls: list[str], coordinator: str) -> Iterator[tuple[Way, Way]]:
    """Yields two ways to make transfers: by hand, and with the SDK."""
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
            one, other, deciding = own_first.getconn(), own_second.getconn(), log.getconn()
            transfer_by_hand(one, other, deciding, account, account)
            for connection, pool in ((one, own_first), (other, own_second), (deciding, log)):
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

        with pactum.connect(coordinator, databases=[payer, payee]):
            yield way(by_hand), way(with_sdk)


@contextlib.contextmanager
def with_asyncio(urls: list[str], coordinator: str) -> Iterator[tuple[Way, Way]]:
    """Yields two ways to make transfers: by hand, and with the SDK."""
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
            loop.run_until_complete(stack.enter_async_context(pactum.connect(coordinator, databases=[payer, payee])))
            yield way(by_hand), way(with_sdk)
        finally:
            loop.run_until_complete(stack.aclose())


def shares(in_flight: int) -> list[range]:
    """The accounts of each client."""
    return [range(1 + client, 1 + TRANSFERS, in_flight) for client in range(in_flight)]


def milliseconds(in_flight: int, way: Way) -> float:
    """The processor time for each transfer: user and system, of all threads."""
    before = time.process_time()
    way(in_flight)
    return (time.process_time() - before) * 1000 / TRANSFERS


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pactum", default="pactum", help="the command pactum")
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--postgres", help="the folder of initdb and postgres")
    options = parser.parse_args()
    if options.postgres:
        os.environ["PACTUM_POSTGRES_BIN"] = options.postgres

    banks = [start_bank(max(IN_FLIGHT)) for _ in range(2)]
    coordinator = Coordinator(temporary_directory() / "coordinator.log", [options.pactum])
    coordinator.start(f"--log=sqlite:{temporary_directory()}/log.db")

    paid = 0
    for style, opened in (("threads", with_threads), ("asyncio", with_asyncio)):
        with opened([f"{bank.url}?sslmode=disable" for bank in banks], coordinator.url) as ways:
            for in_flight in IN_FLIGHT:
                # The first round opens connections, and starts threads.
                by_hand, with_sdk = in_turns(partial(milliseconds, in_flight), ways, options.rounds, warm_up=1)
                compare(f"{style}, {in_flight} in flight, the SDK to by hand", with_sdk, by_hand, unit="ms")
                paid += len(ways) * (options.rounds + 1)

    query = f"SELECT DISTINCT balance, (SELECT count(*) FROM pg_prepared_xacts) FROM accounts WHERE id <= {TRANSFERS}"
    for bank, change in zip(banks, (-paid, paid), strict=True):
        expect("each balance, and the prepared branches", bank.psql(query), f"{BALANCE + change}|0")
    print("All balances are right, and no branch is left prepared.")


if __name__ == "__main__":
    main()

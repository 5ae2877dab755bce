"""Tests that a request fails at once if it needs a database or a coordinator that is known to be down.

If a request waited instead, its test would time out.
"""

import asyncio
import contextlib
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from kit import Proxy
from psycopg_pool import ConnectionPool
from support import PATIENCE, Coordinator, Database, add, agree, commit, connected, eventually

import pactum

DOWN = "stock is down"


@contextlib.contextmanager
def silent(proxy: Proxy) -> Iterator[None]:
    """During the block, no connection through the proxy gets an answer, whether it is open already or new."""
    with socket.create_server(("127.0.0.1", 0)) as nobody:
        usual, proxy.targets = proxy.targets, [nobody.getsockname()[1]]
        proxy.silence()
        try:
            yield
        finally:
            proxy.targets = usual
            proxy.cut()


def test_a_silent_database_fails_only_its_requests(
    own_coordinator: Coordinator, orders: Database, stock: Database
) -> None:
    def wait_for_pool() -> None:
        with pactum.transaction(join=False), away.begin():
            pass

    with Proxy(stock.port) as proxy, ConnectionPool(stock.at(proxy.port), min_size=1, open=True) as pool:
        well, away = pactum.Postgres("orders", orders.url), pactum.Postgres("stock", stock.at(proxy.port), pool=pool)
        with pactum.connect(own_coordinator.url, databases=[well, away]):
            with contextlib.ExitStack() as outage:
                with pytest.raises((psycopg.Error, pactum.Aborted)), pactum.transaction(), away.begin() as held:
                    outage.enter_context(silent(proxy))
                    with pytest.raises(psycopg.OperationalError, match=DOWN):
                        wait_for_pool()
                    add(held, "lost")

                with pytest.raises(pactum.NoSnapshot, match=DOWN), pactum.snapshot(well, away):
                    pass
                with pytest.raises(psycopg.OperationalError, match=DOWN):
                    pactum.idempotent(away, list, scope="s", key="k", request=1)
                commit(well, "a")

            eventually(lambda: not away._availability.outage)
            commit(away, "a")
    agree(orders, stock, ["a"])


def test_a_statement_at_a_silent_database_ends(own_coordinator: Coordinator, stock: Database) -> None:
    async def work() -> None:
        async with pactum.transaction(timeout=PATIENCE), away.begin() as connection:
            with silent(proxy):
                await asyncio.wait_for(connection.execute("select 1"), PATIENCE)

    with Proxy(stock.port) as proxy, connected(own_coordinator, stock.at(proxy.port), "stock") as away:
        with pytest.raises(psycopg.OperationalError, match=DOWN):
            asyncio.run(work())


def test_nothing_waits_for_coordinators_that_are_gone(
    own_coordinator: Coordinator, orders: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    with connected(own_coordinator, orders.url) as database:
        with pytest.raises(psycopg.errors.QueryCanceled, match="keeps a lock in orders while no coordinator"):
            with pactum.transaction(timeout=PATIENCE), (block := database.begin()) as connection:
                own_coordinator.kill()
                holder = block.name[:-16] + "0" * 16
                orders.run(f"begin; update accounts set balance = 1; prepare transaction '{holder}'")
                add(connection, "a")
        orders.clear()

        for _ in range(2):
            with pytest.raises(pactum.Refused, match="no coordinator"), pactum.transaction(timeout=PATIENCE):
                pass
            # The second request must fail at once, without pausing to retry. Remove the function `jitter`, which such a
            # pause would call, so that a pause would fail the test.
            monkeypatch.delattr("pactum._coordinators.jitter", raising=False)


def test_only_one_request_waits_for_a_pool_that_has_not_reconnected(coordinator: Coordinator, stock: Database) -> None:
    with ConnectionPool(stock.url, min_size=1, timeout=PATIENCE, open=True) as pool, ThreadPoolExecutor() as threads:
        with connected(coordinator, stock.url, "stock", pool=pool) as database:
            database._availability.is_pool_away = True
            with pool.connection():
                first = threads.submit(commit, database, "a", timeout=PATIENCE)
                eventually(database._availability.waiting_for_pool.locked)
                with pytest.raises(psycopg.OperationalError, match=DOWN):
                    commit(database, "a", timeout=PATIENCE)
            first.result()
    assert stock.keys() == ["a"]

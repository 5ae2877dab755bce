"""Reads of several databases at one moment."""

import asyncio
import contextlib
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from typing import Any

import grpc
import psycopg
import pytest
from conftest import Shop
from kit import IS_FULL, Clients, side_by_side
from psycopg_pool import AsyncConnectionPool, ConnectionPool
from support import PATIENCE, STANDBY, Coordinator, Database, add, eventually, free_address, grpc_server

import pactum
from pactum.v1 import snapshots_pb2 as s

BALANCE = "select balance from accounts"


def balance(connection: psycopg.Connection[Any]) -> int:
    return int(connection.execute(BALANCE).fetchall()[0][0])


def transfer(shop: Shop, amount: int = 1) -> None:
    with pactum.transaction(), shop.orders.begin() as order, shop.stock.begin() as shelf:
        add(order, "moved", -amount)
        add(shelf, "moved", amount)


def scripted(steps: Callable[[Any, Any], Any]) -> contextlib.AbstractContextManager[str]:
    """The address of a stand-in for a coordinator."""
    method: Any = grpc.stream_stream_rpc_method_handler(steps, None, s.TakeSnapshotResponse.SerializeToString)
    return grpc_server(grpc.method_handlers_generic_handler("pactum.v1.SnapshotsService", {"TakeSnapshot": method}))


def test_the_sum_is_constant_during_transfers(shop: Shop) -> None:
    def there_and_back() -> None:
        transfer(shop, 1)
        transfer(shop, -1)

    async def total() -> int:
        async with shop.pactum.snapshot(shop.orders, shop.stock) as both:
            return sum([(await (await each.execute(BALANCE)).fetchall())[0][0] for each in both])

    with Clients(there_and_back, there_and_back):
        for _ in range(5 if IS_FULL else 2):
            with pactum.snapshot(shop.orders, shop.stock) as (order, shelf):
                assert balance(order) + balance(shelf) == 2000
            assert asyncio.run(total()) == 2000


def test_it_keeps_its_moment_and_only_reads(shop: Shop) -> None:
    transfer(shop)
    with pactum.snapshot(shop.orders, shop.stock) as (order, shelf):
        transfer(shop)
        for end in (order.commit, order.rollback, order.close):
            with pytest.raises(pactum.PactumError, match="refused in orders"):
                end()
        with pytest.raises(psycopg.errors.ReadOnlySqlTransaction), order.transaction():
            add(order, "no")
        with shelf.cursor("named") as cursor:
            assert (balance(order), list(cursor.execute(BALANCE))) == (999, [(1001,)])
    with pytest.raises(psycopg.OperationalError, match="closed"):
        balance(order)


@pytest.mark.parametrize("end", ["commit", "rollback and chain", "commit; begin; " + BALANCE])
def test_no_read_follows_the_end_of_its_transaction(shop: Shop, end: str) -> None:
    with pytest.raises(pactum.PactumError, match="has ended"), pactum.snapshot(shop.orders) as (order,):
        for query in (end, BALANCE):
            with pytest.raises(pactum.PactumError, match="has ended"):
                psycopg.ClientCursor(order).execute(query.encode())


@pytest.mark.parametrize("is_of_psycopg", [True, False])
def test_it_frees_one_pool_while_another_is_busy(
    shop: Shop, orders: Database, stock: Database, is_of_psycopg: bool
) -> None:
    with ConnectionPool(orders.url, min_size=1) as one, ConnectionPool(stock.url, min_size=1) as other:
        busy: Any = other if is_of_psycopg else SimpleNamespace(getconn=lambda: other.getconn(), putconn=other.putconn)
        both = pactum.Postgres("orders", orders.url, pool=one), pactum.Postgres("stock", stock.url, pool=busy)

        def read() -> int:
            with pactum.snapshot(*both) as (order, shelf):
                order.execute("set search_path = public")
                return balance(order) + balance(shelf)

        with ThreadPoolExecutor(1) as threads, other.connection():
            reader = threads.submit(read)
            eventually(lambda: other.get_stats()["requests_waiting"] > 0)
            with one.connection() as before:
                pass
        assert reader.result() == 2000
        with one.connection() as after:
            assert after is before and after.execute("show search_path").fetchone() != ("public",)
            add(after, "writes", 0)
        orders.run(f"select pg_terminate_backend({after.info.backend_pid}, 60000)")
        assert read() == 2000


def test_waiting_readers_keep_one_connection_from_the_writers(shop: Shop, orders: Database, stock: Database) -> None:
    with ConnectionPool(orders.url, min_size=4) as one, ConnectionPool(stock.url, min_size=1) as other:
        both = pactum.Postgres("orders", orders.url, pool=one), pactum.Postgres("stock", stock.url, pool=other)

        def read(_: int) -> int:
            with pactum.snapshot(*both) as views:
                return sum(map(balance, views))

        with ThreadPoolExecutor(4) as threads, other.connection():
            sums = threads.map(read, range(4))
            eventually(lambda: other.get_stats()["requests_num"] > 2)
            assert one.get_stats()["requests_num"] == 1
        assert list(sums) == [2000] * 4


@pytest.mark.parametrize("size", [1, 4] if IS_FULL else [4])
def test_many_readers_and_writers_share_small_pools(
    coordinator: Coordinator, orders: Database, stock: Database, size: int
) -> None:
    def move() -> None:
        with pactum.transaction(), both[0].begin() as order, both[1].begin() as shelf:
            add(order, "moved", 0)
            add(shelf, "moved", 0)

    def read(reader: int) -> int:
        with pactum.snapshot(both[reader % 2], both[1 - reader % 2]) as views:
            return sum(map(balance, views))

    with ConnectionPool(orders.url, min_size=size) as one, ConnectionPool(stock.url, min_size=size) as other:
        both = pactum.Postgres("orders", orders.url, pool=one), pactum.Postgres("stock", stock.url, pool=other)
        with pactum.connect(coordinator.url, databases=both), Clients(*[move] * 12):
            eventually(lambda: bool(orders.keys()))
            assert side_by_side(12, read, range(12)) == [2000] * 12


@pytest.mark.parametrize("in_block", [False, True])
def test_a_cancelled_task_returns_its_connection(coordinator: Coordinator, orders: Database, in_block: bool) -> None:
    waits = threading.Event()

    def stall(answers: Any, _: Any) -> Iterator[s.TakeSnapshotResponse]:
        yield s.TakeSnapshotResponse(step=s.SNAPSHOT_STEP_TAKE)
        for _ in answers:
            waits.set()

    async def read(database: pactum.Postgres) -> None:
        async with pactum.snapshot(database) as (order,):
            waits.set()
            await order.execute("select pg_sleep(60)")

    async def run() -> None:
        async with AsyncConnectionPool(orders.url, min_size=1, open=False) as pool:
            task = asyncio.create_task(read(pactum.Postgres("orders", orders.url, pool=pool)))
            assert await asyncio.to_thread(waits.wait, PATIENCE)
            while task.cancel():  # At each of its waits, as AnyIO does.
                await asyncio.sleep(0)
            assert task.cancelled()
            async with pool.connection() as connection:
                await connection.execute("delete from ledger")

    with scripted(stall) as url, pactum.connect(coordinator.url if in_block else url):
        asyncio.run(run())


def test_it_passes_a_coordinator_that_is_down(coordinator: Coordinator, orders: Database) -> None:
    database, down = pactum.Postgres("orders", orders.url), f"http://{free_address()}"
    with pactum.connect(down, coordinator.url), pactum.snapshot(database) as (order,):
        assert balance(order) == 1000
    with pactum.connect(down), pytest.raises(pactum.NoSnapshot, match="UNAVAILABLE"):
        pactum.snapshot(database).__enter__()


def test_a_refusal_or_a_missing_right_is_final(coordinator: Coordinator, orders: Database) -> None:
    stuck = s.TakeSnapshotResponse(step=s.SNAPSHOT_STEP_REFUSED, problem="stuck", temporary=True)
    scripts: dict[str, Callable[[Any, Any], Any]] = {
        "stuck": lambda *_: iter([stuck]),
        "no right": lambda _, call: call.abort(grpc.StatusCode.PERMISSION_DENIED, "no right"),
    }
    for cause, steps in scripts.items():
        with scripted(steps) as url, pactum.connect(url, coordinator.url):
            with pytest.raises(pactum.NoSnapshot, match=cause) as raised:
                pactum.snapshot(pactum.Postgres("orders", orders.url)).__enter__()
            assert raised.value.can_retry == (cause == "stuck")


def test_wrong_uses_are_refused(shop: Shop, stock: Database) -> None:
    standby = pactum.Postgres("stock", stock.at(STANDBY) + " dbname=postgres")
    with pytest.raises(pactum.NoSnapshot, match="stock is a standby"):
        pactum.snapshot(shop.orders, standby).__enter__()
    with pytest.raises(pactum.Refused, match="1 to 64"):
        pactum.snapshot()
    with pactum.transaction(), shop.orders.begin(), pytest.raises(pactum.Refused, match="would not see"):
        pactum.snapshot(shop.orders).__enter__()

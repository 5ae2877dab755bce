"""A program has the effect that it would have in one local transaction, or it gets an error."""

import asyncio
import contextlib
import itertools
import random
import secrets
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import psycopg
import pytest
from conftest import Shop
from psycopg import sql
from psycopg_pool import AsyncConnectionPool, ConnectionPool
from support import PATIENCE, Coordinator, Database, add, agree, call, commit, connected, eventually, write

import pactum

RENAME = "update ledger set key = key || '!'"


def test_a_second_block_continues_the_first(shop: Shop, orders: Database) -> None:
    """There are more blocks than a transaction may have branches."""
    with pactum.transaction():
        for _ in range(70):
            with shop.orders.begin() as order:
                order.execute("delete from ledger")
                add(order, "a")
        with shop.orders.begin(), shop.orders.begin() as inner:
            inner.execute(RENAME)
    assert orders.keys() == ["a!"] and orders.run("select balance from accounts") == [(1070,)]


async def test_blocks_of_several_tasks_take_turns(shop: Shop, orders: Database) -> None:
    """Otherwise one task's rollback to a savepoint would undo the work of another."""

    async def work() -> None:
        async with shop.orders.begin() as order:
            (balance,) = await (await order.execute("select balance from accounts")).fetchone() or ()
            async with order.transaction(force_rollback=True):
                await order.execute("update accounts set balance = 0")
            await order.execute("update accounts set balance = %s", [balance + 1])

    async with pactum.transaction():
        await asyncio.gather(*(work() for _ in range(70)))
        async with shop.orders.begin():
            await asyncio.gather(work(), work())
    assert orders.run("select balance from accounts") == [(1072,)]


async def test_threads_and_asyncio_continue_each_other(shop: Shop, orders: Database) -> None:
    async with pactum.transaction():
        write(shop.orders, "a")
        async with shop.orders.begin() as later:
            await later.execute(RENAME)
        with shop.orders.begin() as order:
            order.execute(RENAME)
    assert orders.keys() == ["a!!"]


async def test_a_pool_for_asyncio_is_not_continued_in_a_thread(coordinator: Coordinator, orders: Database) -> None:
    with pytest.raises(pactum.PactumError, match="cannot be continued here"):
        async with AsyncConnectionPool(orders.url, min_size=1, open=False) as pool:
            database = pactum.Postgres("orders", orders.url, pool=pool)
            async with pactum.connect(coordinator.url, databases=[database]), pactum.transaction():
                async with database.begin():
                    pass
                with database.begin():
                    pass


def test_blocks_that_wait_for_each_other_get_an_error(
    shop: Shop, orders: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pactum._branch._BEFORE_DEADLINE", 30)
    with pytest.raises(pactum.PactumError, match="pass its connection on"), pactum.transaction() as tx:
        with shop.orders.begin() as order, ThreadPoolExecutor() as threads:
            add(order, "a")
            threads.submit(shop.orders.begin(tx).__enter__).result()
    agree(orders, orders, [])


@pytest.mark.parametrize("lost", [None, "a", "b"])
def test_a_service_is_called_twice(lost: str | None, shop: Shop, orders: Database) -> None:
    """If a response is lost, the other call may be its repetition."""
    with pytest.raises(pactum.Aborted) if lost else contextlib.nullcontext(), pactum.transaction() as tx:
        for key in "ab":
            with call(tx, answered=key != lost) as called, shop.orders.begin(called) as order:
                add(order, key)
                order.execute(RENAME)
    agree(orders, orders, [] if lost else ["a!!", "b!"])


def test_work_in_two_processes_is_refused_behind_a_service_too(
    shop: Shop, coordinator: Coordinator, orders: Database
) -> None:
    other = pactum.Postgres("orders", orders.url)
    aborts = pytest.raises(pactum.Aborted, match="called service failed|work in orders is split")
    with pactum.Pactum([coordinator.url], databases=[other]), aborts, pactum.transaction() as tx, call(tx) as between:
        for key, database in (("a", shop.orders), ("b", shop.orders), ("c", other)):
            with call(between) as called, database.begin(called) as order:
                order.execute("insert into ledger values (%s, '0', 0)", [key])
    agree(orders, orders, [])


def test_ids_do_not_come_from_the_seed(shop: Shop, orders: Database, stock: Database) -> None:
    with pactum.transaction():
        for database in (shop.orders, shop.stock):
            random.seed(7)
            write(database, "a")
    random.seed()
    agree(orders, stock, ["a"])


def test_a_repeated_id_is_refused(
    shop: Shop, orders: Database, stock: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(secrets, "randbits", lambda _: 7)
    with pytest.raises(pactum.Refused, match="repeat"), pactum.transaction():
        for database in (shop.orders, shop.stock):
            write(database, "a")
    agree(orders, stock, [])


@pytest.mark.parametrize("in_a_service", [False, True])
@pytest.mark.parametrize("why", ["drained", "not connected"])
def test_a_failed_begin_aborts(why: str, in_a_service: bool, shop: Shop, orders: Database, stock: Database) -> None:
    with pytest.raises(pactum.Aborted), pactum.transaction() as tx:
        write(shop.orders, "a")
        shop.participant.draining = True
        database = shop.stock if why == "drained" else pactum.Postgres("stock", stock.url)
        with call(tx) if in_a_service else contextlib.nullcontext(tx) as context:
            with pytest.raises(pactum.Refused), database.begin(context):
                pass
    agree(orders, stock, [])


def test_a_begin_that_times_out_aborts(shop: Shop, orders: Database) -> None:
    async def work() -> None:
        async with shop.stock.begin():
            pass

    async def run() -> None:
        async with pactum.transaction():
            write(shop.orders, "a")
            task = asyncio.create_task(work())
            await asyncio.sleep(0)
            task.cancel()
            await asyncio.wait([task])

    with pytest.raises(pactum.Aborted, match="CancelledError"):
        asyncio.run(run())
    agree(orders, orders, [])


async def test_a_task_is_cancelled_at_any_time(coordinator: Coordinator, orders: Database, stock: Database) -> None:
    """A lost connection or lock would stop the next round, since no deadline passes."""

    async def work(databases: list[pactum.Postgres], key: str) -> None:
        async with pactum.transaction(timeout=600):
            for database in databases:
                async with database.begin() as connection:
                    await connection.execute("update accounts set balance = balance + 1")
                    await connection.execute("insert into ledger values (%s, '0', 0)", [key])

    async with AsyncConnectionPool(orders.url, min_size=1, max_size=1, open=False) as pool:
        databases = [pactum.Postgres("orders", orders.url, pool=pool), pactum.Postgres("stock", stock.url)]
        async with pactum.connect(coordinator.url, databases=databases):
            for turn in itertools.count():
                task, after = asyncio.create_task(work(databases, f"{turn}")), 0.0005 * 1.2**turn
                await asyncio.wait([task], timeout=after)
                if not task.cancel():
                    break
                await asyncio.wait([task])
                assert after < PATIENCE and (task.cancelled() or task.result() is None)
            await task
            await asyncio.to_thread(eventually, lambda: not orders.prepared() and not stock.prepared())
    assert orders.keys() == stock.keys() != []


ENDS: dict[str, Callable[[psycopg.Connection[Any]], object]] = {
    "commit": lambda connection: connection.commit(),
    "rollback": lambda connection: connection.rollback(),
    "close": lambda connection: connection.close(),
    "with": lambda connection: connection.__exit__(None, None, None),
    "statement": lambda connection: connection.execute("COMMIT"),
    "chain": lambda connection: connection.cursor().execute(b"commit and chain"),
    "script": lambda connection: connection.execute(sql.SQL("select {}; -- done\n/* now */ End; begin").format(1)),
    "many": lambda connection: connection.cursor().executemany("commit", [()]),
    "stream": lambda connection: list(connection.cursor().stream("commit")),
    "copy": lambda connection: connection.cursor().copy("commit").__enter__(),
    "after close": lambda connection: connection.execute("close all; commit"),
    "prepare": lambda connection: connection.execute("prepare transaction 'own'"),
    "rollback statement": lambda connection: connection.execute("rollback"),
}


@pytest.mark.parametrize("autocommit", [False, True])
def test_the_local_transaction_cannot_be_ended(autocommit: bool, coordinator: Coordinator, orders: Database) -> None:
    with ConnectionPool(orders.url, min_size=1, max_size=1, kwargs={"autocommit": autocommit}, open=True) as pool:
        with connected(coordinator, orders.url, pool=pool) as database:
            for how, end in ENDS.items():
                with pytest.raises(pactum.Aborted, match="is refused"), pactum.transaction(), database.begin() as order:
                    add(order, how)
                    with pytest.raises(pactum.PactumError, match="is refused"):
                        end(order)
                    with contextlib.suppress(psycopg.OperationalError):
                        order.cursor().executemany("insert into ledger values (%s, '0', 0)", [["after"]])
        with pool.connection() as order:
            add(order, "outside")
            order.commit()
    assert orders.keys() == ["outside"]


def test_a_commit_is_refused_with_asyncio(shop: Shop, orders: Database) -> None:
    async def run(how: str) -> None:
        async with pactum.transaction(), shop.orders.begin() as order:
            await order.execute("insert into ledger values ('a', '0', 0)")
            await ENDS[how](order)

    for how in ("commit", "statement"):
        with pytest.raises(pactum.PactumError, match="is refused"):
            asyncio.run(run(how))
    assert orders.keys() == []


def test_the_guard_lets_other_statements_pass(shop: Shop, orders: Database) -> None:
    with pactum.transaction(), shop.orders.begin() as order:
        order.execute("set transaction isolation level serializable")
        for rolls_back in (True, False, False):
            with order.transaction(force_rollback=rolls_back):
                order.execute("do $$ begin insert into ledger values ('; commit', '0', 0); end $$")
        with order.pipeline():
            order.execute("select '; end'")
    assert orders.keys() == ["; commit"] * 2


@pytest.mark.parametrize("join", [False, True])
def test_a_transaction_inside_another(join: bool, shop: Shop, orders: Database) -> None:
    with pytest.raises(KeyError), pactum.transaction():
        with pactum.transaction(join=join), shop.orders.begin() as order:
            add(order, "a")
        raise KeyError
    assert orders.keys() == ["a"] * (not join)


def test_a_joined_block_that_fails_aborts_all(shop: Shop, orders: Database) -> None:
    with pytest.raises(pactum.Aborted, match="KeyError"), pactum.transaction():
        with pytest.raises(KeyError), pactum.transaction(join=True):
            write(shop.orders, "a")
            raise KeyError
    assert orders.keys() == []


def test_a_task_cannot_join_a_transaction_that_has_ended(shop: Shop, orders: Database) -> None:
    async def late(go: asyncio.Event) -> None:
        await go.wait()
        async with pactum.transaction(join=True), shop.orders.begin() as order:
            await order.execute("insert into ledger values ('late', '0', 0)")

    async def run() -> None:
        go = asyncio.Event()
        with pytest.raises(KeyError):
            async with pactum.transaction():
                task = asyncio.create_task(late(go))
                raise KeyError
        go.set()
        with pytest.raises(pactum.PactumError, match="has ended"):
            await task

    asyncio.run(run())
    assert orders.keys() == []


def test_half_of_a_joined_block_is_not_committed(shop: Shop, orders: Database) -> None:
    joined = pactum.transaction(join=True)
    with pytest.raises(pactum.Aborted, match="had joined it"), pactum.transaction():
        joined.__enter__()
        write(shop.orders, "a")
    assert orders.keys() == []


@pytest.mark.parametrize("further", [False, True])
def test_half_of_a_joined_block_of_a_service_is_not_committed(further: bool, shop: Shop, orders: Database) -> None:
    """The block still runs when the service answers. Its work is in that service, or in one that it called."""
    with pytest.raises(pactum.Aborted), pactum.transaction() as tx, call(tx) as called:
        token = pactum._context.active.set(called)
        pactum.transaction(join=True).__enter__()
        pactum._context.active.reset(token)
        with (
            call(called) if further else contextlib.nullcontext(called) as working,
            shop.orders.begin(working) as order,
        ):
            add(order, "a")
    agree(orders, orders, [])


def test_a_connection_with_autocommit_cannot_be_used_too_late(coordinator: Coordinator, orders: Database) -> None:
    late = "insert into ledger values ('late', '0', 0)"
    with ConnectionPool(orders.url, min_size=1, max_size=1, open=True, kwargs={"autocommit": True}) as pool:
        with connected(coordinator, orders.url, pool=pool) as database:
            for key in "ab":
                with pactum.transaction(), database.begin() as order:
                    add(order, key)
                    cursor = order.execute("select pg_backend_pid()")
                with pool.connection() as next_user:
                    assert next_user.execute("select pg_backend_pid()").fetchone() == cursor.fetchone()
                    for stale in (order, cursor, psycopg.Cursor(order)):
                        with pytest.raises(psycopg.OperationalError, match="closed"):
                            stale.execute(late)

    async def run() -> None:
        async with AsyncConnectionPool(orders.url, min_size=1, open=False, kwargs={"autocommit": True}) as pool:
            database = pactum.Postgres("orders", orders.url, pool=pool)
            async with pactum.connect(coordinator.url, databases=[database]):
                async with pactum.transaction(), database.begin() as order:
                    await order.execute("insert into ledger values ('c', '0', 0)")
                async with pool.connection():
                    with pytest.raises(psycopg.OperationalError, match="closed"):
                        await order.execute(late)

    asyncio.run(run())
    assert orders.keys() == ["a", "b", "c"]


def test_a_connection_that_is_used_too_late_commits_nothing(coordinator: Coordinator, orders: Database) -> None:
    with ConnectionPool(orders.url, min_size=1, max_size=1, open=True) as pool:
        with connected(coordinator, orders.url, pool=pool) as database:
            with pactum.transaction(), database.begin() as order:
                add(order, "a")
            eventually(lambda: pool.get_stats()["pool_available"] == 1)
            add(order, "after its transaction")
            commit(database, "b")

            with pytest.raises(psycopg.OperationalError, match="closed"), pactum.transaction() as tx:
                with database.begin() as order:
                    add(order, "c")
                pactum._client._default.transaction()._abort(tx, KeyError())
                eventually(lambda: order.closed)
                add(order, "after an abort from outside")
    assert orders.keys() == ["a", "b"]


async def test_streams_and_batches_work_in_a_block(shop: Shop) -> None:
    insert, select = "insert into ledger values (%s, '0', 0)", "select key from ledger order by key"

    async with pactum.transaction():
        with shop.orders.begin() as order:
            order.cursor().executemany(insert, [("a",), ("b",)])
            assert list(order.cursor().stream(select)) == [("a",), ("b",)]
        async with shop.orders.begin() as later:
            await later.cursor().executemany(insert, [("c",)])
            assert [row async for row in later.cursor().stream(select)] == [("a",), ("b",), ("c",)]


def test_a_wrapped_conflict_can_be_retried(shop: Shop) -> None:
    with pytest.raises(pactum.Aborted) as aborted, pactum.transaction():
        with pytest.raises(RuntimeError), shop.orders.begin():
            raise RuntimeError from psycopg.errors.SerializationFailure()
    assert aborted.value.can_retry

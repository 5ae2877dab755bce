"""The short form for idempotency keys. The tests of the relay's crate have the rules."""

import asyncio
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context
from pathlib import Path

import pytest
from kit import side_by_side, start
from psycopg_pool import ConnectionPool
from support import add, eventually, write

import pactum

SQL = Path(__file__).parents[2] / "src"
INSTALL = (SQL / "outbox/install.sql").read_text() + (SQL / "idempotency/install.sql").read_text()


def test_threads_and_tasks_share_one_run(shop, orders, stock):
    def work(name):
        write(shop.stock, name)
        return [name]

    def order(name, key="a", request=None):
        return pactum.idempotent(shop.orders, lambda: work(name), scope=7, key=key, request=request, timeout=120)

    def order_async(name, key):
        arguments = {"scope": 7, "key": key, "request": None, "keep": 600}
        return asyncio.run(pactum.idempotent_async(shop.orders, lambda: asyncio.to_thread(work, name), **arguments))

    with pytest.raises(pactum.Refused, match="--keys"):
        order("early")
    orders.run(INSTALL)
    assert side_by_side(4, order, "1234") == [stock.keys()] * 4
    assert order_async("5", "a") == stock.keys()
    assert order_async("6", "b") == order("7", "b") == ["6"]
    with pytest.raises(pactum.KeyReused):
        order("8", request="other")
    for empty in (None, "", '""', "''", '" "', ","):
        with pytest.raises(pactum.Refused, match="256 bytes"):
            order("9", key=empty)
    assert stock.keys()[1:] == ["6"]


def test_the_first_call_gets_its_own_result_whatever_that_is(shop, orders):
    def order(key, result):
        def work():
            with shop.orders.begin() as connection:
                add(connection, key)
                connection.execute("SET CONSTRAINTS ALL IMMEDIATE")
            return result

        return pactum.idempotent(shop.orders, work, scope=7, key=key, request=None)

    orders.run(INSTALL)
    results = {"bytes": b"x", "large": "\ud800" * 20_000, "tuple": (float("inf"),)}
    assert all(order(key, result) is result for key, result in results.items())
    assert order("large", None) == results["large"] and order("tuple", None) == [float("inf")]
    with pytest.raises(pactum.KeyCommitted):
        order("bytes", None)
    assert orders.keys() == list(results)


def test_repetitions_of_one_process_wait_without_a_connection(shop, orders, monkeypatch):
    arguments = {"scope": 7, "request": None}

    def work():
        with monkeypatch.context() as patch, ThreadPoolExecutor(1) as threads, pytest.raises(pactum.KeyInUse):
            patch.setattr(shop.orders, "own", None)
            threads.submit(pactum.idempotent, shop.orders, list, key="thread", timeout=0.1, **arguments).result()

    async def work_async():
        with monkeypatch.context() as patch, pytest.raises(pactum.KeyInUse):
            patch.setattr(shop.orders, "own", None)
            repetition = pactum.idempotent_async(shop.orders, list, key="task", timeout=0.1, **arguments)
            await Context().run(asyncio.create_task, repetition)

    orders.run(INSTALL)
    pactum.idempotent(shop.orders, work, key="thread", **arguments)
    asyncio.run(pactum.idempotent_async(shop.orders, work_async, key="task", **arguments))


def once(database, key, work=list, **options):
    """Also from inside the work of another call."""
    return Context().run(pactum.idempotent, database, work, scope=7, key=key, request=None, **options)


def test_a_lock_in_the_outer_database_guards_the_database_of_the_keys(shop, orders):
    def work():
        with shop.stock.begin() as shelf, shop.orders.begin() as order:
            add(shelf, "lock")
            order.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
            (seen,) = order.execute("select balance from accounts").fetchone()
            order.execute("update accounts set balance = %s", [seen + 1])
        return seen

    orders.run(INSTALL)
    assert sorted(side_by_side(4, lambda n: once(shop.orders, f"count {n}", work), range(8))) == [*range(1000, 1008)]
    # This one stands for a transaction whose process has died between the commits of its branches.
    with pactum.transaction() as tx, shop.stock.begin() as shelf:
        (name,) = shelf.execute("show pactum.branch").fetchone()
        tx.header()  # The coordinator knows the transaction from here on.
        tx.record([])
        note = "consumer = 'request-branch:7' and id = 'count 0'"
        assert orders.run(f"update pactum_participant.inbox set result = '{name}' where {note} returning 1")
        with pytest.raises(pactum.KeyInUse):
            once(shop.orders, "count 0", timeout=0.3)
    assert once(shop.orders, "count 0") >= 1000


def test_the_key_needs_no_further_connection_of_the_pool(coordinator, orders):
    def reads():
        with database.begin() as connection:
            connection.execute("SET TRANSACTION READ ONLY")
        return "read"

    orders.run(INSTALL)
    with ConnectionPool(orders.url, min_size=1) as pool:
        database = pactum.Postgres("orders", orders.url, pool=pool)
        with pactum.connect(coordinator.url, databases=[database]):
            assert once(database, "reads", reads) == once(database, "reads") == "read"
            taken = []
            once(database, "full", lambda: taken.append(pool.getconn()))
            pool.putconn(*taken)
            assert once(database, "full") is None


def test_other_processes_and_clients_of_sql_wait_for_the_work(shop, orders):
    other = pactum.Postgres("orders", orders.url)
    claims = []

    def work():
        with pytest.raises(pactum.KeyInUse):
            once(other, "ü", timeout=3)
        claims.append(threads.submit(orders.run, "select pactum_participant.claim_key('7', 'ü', 'null')"))
        eventually(lambda: orders.run("select 1 from pg_stat_activity where wait_event = 'advisory'"))
        return 1

    orders.run(INSTALL)
    # This opens the sessions for the locks. A call goes on without its lock if that takes too long.
    assert once(shop.orders, "first") == once(other, "first")
    with ThreadPoolExecutor(1) as threads:
        assert once(shop.orders, "ü", work) == once(other, "ü") == 1
    assert claims[0].result() == [("1",)]


@pytest.mark.parametrize("has_turn", ["on", "off"])
def test_work_that_is_overtaken_is_rolled_back(shop, orders, stock, has_turn):
    """One client ignores the turn. The other waits for it, and gets it at the deadline of the work."""

    def work():
        orders.run(
            f"set pactum.has_turn = {has_turn}; select pactum_participant.claim_key('7', '{has_turn}', 'null'), "
            f"pactum_participant.store_result('7', '{has_turn}', '2')"
        )
        write(shop.stock, "twice")

    orders.run(INSTALL)
    if has_turn == "off":
        with pytest.raises(pactum.Aborted):
            once(shop.orders, has_turn, work, timeout=2)
    assert once(shop.orders, has_turn, work) == 2
    assert stock.keys() == []


PAUSED = """
import os, signal, sys, pactum
pactum._key_locks._GRACE = 0.1
orders = pactum.Postgres("orders", sys.argv[2])
pactum.connect(sys.argv[1], databases=[orders])
pactum.idempotent(orders, lambda: os.kill(os.getpid(), signal.SIGSTOP), scope=7, key="paused", request=None, timeout=3)
"""


def test_the_server_ends_the_turn_of_a_paused_process(shop, coordinator, orders):
    orders.run(INSTALL)
    with start([sys.executable, "-c", PAUSED, coordinator.url, orders.url]) as paused:
        assert os.WIFSTOPPED(os.waitpid(paused.process.pid, os.WUNTRACED)[1])
        assert once(shop.orders, "paused") == []

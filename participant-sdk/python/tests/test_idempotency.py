"""The short form for idempotency keys. The tests of the relay's crate have the rules."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context
from pathlib import Path

import pytest
from support import add

import pactum

SQL = Path(__file__).parents[2] / "src/resource/postgres/tables"
INSTALL = (SQL / "outbox.sql").read_text() + (SQL / "idempotency.sql").read_text()


def test_threads_and_tasks_share_one_run(shop, orders, stock):
    def work(name):
        with shop.stock.begin() as shelf:
            add(shelf, name)
        return [name]

    def order(name, key="a", request=None):
        return pactum.idempotent(shop.orders, lambda: work(name), scope=7, key=key, request=request, timeout=120)

    def order_async(name, key):
        arguments = {"scope": 7, "key": key, "request": None, "keep": 600}
        return asyncio.run(pactum.idempotent_async(shop.orders, lambda: asyncio.to_thread(work, name), **arguments))

    with pytest.raises(pactum.Refused, match="--keys"):
        order("early")
    orders.run(INSTALL)
    with ThreadPoolExecutor(4) as threads:
        assert list(threads.map(order, "1234")) == [stock.keys()] * 4
    assert order_async("5", "a") == stock.keys()
    assert order_async("6", "b") == order("7", "b") == ["6"]
    with pytest.raises(pactum.KeyReused):
        order("8", request="other")
    with pytest.raises(pactum.Refused, match="256 bytes"):
        order("9", key=None)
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
            patch.setattr(shop.orders, "begin", None)
            threads.submit(pactum.idempotent, shop.orders, list, key="thread", timeout=0.1, **arguments).result()

    async def work_async():
        with monkeypatch.context() as patch, pytest.raises(pactum.KeyInUse):
            patch.setattr(shop.orders, "begin", None)
            repetition = pactum.idempotent_async(shop.orders, list, key="task", timeout=0.1, **arguments)
            await Context().run(asyncio.create_task, repetition)

    orders.run(INSTALL)
    pactum.idempotent(shop.orders, work, key="thread", **arguments)
    asyncio.run(pactum.idempotent_async(shop.orders, work_async, key="task", **arguments))

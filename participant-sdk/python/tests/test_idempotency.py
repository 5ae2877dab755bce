"""The short form for idempotency keys. The tests of the relay's crate have the rules."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support import add

import pactum

SQL = Path(__file__).parents[2] / "src/resource/postgres/tables"


def test_threads_and_tasks_share_one_run(shop, orders, stock):
    def work(name):
        with shop.stock.begin() as shelf:
            add(shelf, name)
        return (name,)

    def order(name, key="a", request=None):
        return pactum.idempotent(shop.orders, lambda: work(name), scope=7, key=key, request=request, timeout=120)

    def order_async(name, key):
        arguments = {"scope": 7, "key": key, "request": None, "keep": 600}
        return asyncio.run(pactum.idempotent_async(shop.orders, lambda: asyncio.to_thread(work, name), **arguments))

    with pytest.raises(pactum.Refused, match="--keys"):
        order("early")
    orders.run((SQL / "outbox.sql").read_text() + (SQL / "idempotency.sql").read_text())
    with ThreadPoolExecutor(4) as threads:
        assert list(threads.map(order, "1234")) == [stock.keys()] * 4
    assert order_async("5", "a") == stock.keys()
    assert order_async("6", "b") == order("7", "b") == ["6"]
    with pytest.raises(pactum.KeyReused):
        order("8", request="other")
    with pytest.raises(pactum.Refused, match="256 bytes"):
        order("9", key=None)
    assert stock.keys()[1:] == ["6"]

"""Tests graceful shutdown: a service process waits for its open branches, so its callers' transactions still commit."""

import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import requests
from conftest import Shop
from support import PATIENCE, Coordinator, Database, Process, add, agree, eventually, start_service, write

import pactum

#: For so many seconds, the caller keeps its transaction open after the service was told to stop.
WORKS_ON = 0.7

WORKER = """
import asyncio, multiprocessing, sys, pactum

def serve(how, coordinator, url, header):
    database, context = pactum.Postgres("stock", url), pactum.Context.parse(header)
    connected = pactum.connect(coordinator, databases=[database])
    insert = "insert into ledger values ('a', '0', 0)"

    async def work():
        async with database.begin(context) as connection:
            await connection.execute(insert)

    if how == "asyncio":
        asyncio.run(work())
    else:
        with database.begin(context) as connection:
            connection.execute(insert)
    print("ready", context.response_headers()[0][1], flush=True)
    if how == "close":
        connected.close()

if sys.argv[1] == "fork":
    multiprocessing.get_context("fork").Process(target=serve, args=sys.argv[1:]).start()
else:
    serve(*sys.argv[1:])
"""


@pytest.mark.parametrize("how", ["exit", "close", "asyncio", "fork"])
def test_a_worker_ends_after_its_caller_has_committed(how: str, coordinator: Coordinator, stock: Database) -> None:
    with pactum.connect(coordinator.url), pactum.transaction() as tx:
        worker = Process(sys.executable, "-c", WORKER, how, coordinator.url, stock.url, tx.header())
        tx.record([worker.address])
        time.sleep(WORKS_ON)
    with worker:
        assert worker.wait() == 0
    agree(stock, stock, ["a"])


LAST_STEPS = """
import atexit, sys, threading

def work():
    with pactum.transaction(), database.begin() as connection:
        connection.execute("insert into ledger values ('a', '0', 0)")

class Last:
    def __del__(self):
        scan.join(float(sys.argv[3]) / 2)
        print("ready", "running" if scan.is_alive() else "ended", flush=True)

# This handler runs after Pactum's, because it is older. Python then drops the handlers from the oldest to the newest.
atexit.register(work)
import pactum

database = pactum.Postgres("stock", sys.argv[2])
pactum.connect(sys.argv[1], databases=[database])
[scan] = [thread for thread in threading.enumerate() if thread.name == "pactum-scan"]
atexit.register(id, Last())
"""


def test_the_timers_end_only_after_the_last_exit_handler(coordinator: Coordinator, stock: Database) -> None:
    with Process(sys.executable, "-c", LAST_STEPS, coordinator.url, stock.url, str(PATIENCE)) as worker:
        assert (worker.address, worker.wait()) == ("ended", 0)
    agree(stock, stock, ["a"])


@pytest.mark.parametrize("kind", ["flask", "fastapi"])
def test_sigterm_after_the_answer_fails_no_caller(kind: str, coordinator: Coordinator, stock: Database) -> None:
    with start_service(kind, coordinator, "stock", stock) as service:
        with pactum.connect(coordinator.url), pactum.carry(requests.Session()) as session, pactum.transaction():
            session.post(f"http://{service.address}/a").raise_for_status()
            service.terminate()
            time.sleep(WORKS_ON)
        assert service.wait() == -signal.SIGTERM
    agree(stock, stock, ["a"])


def test_close_lets_a_transaction_go_on_and_refuses_new_calls(
    shop: Shop, coordinator: Coordinator, orders: Database
) -> None:
    with ThreadPoolExecutor() as threads, pactum.Pactum([coordinator.url]) as caller:
        with shop.pactum.transaction():
            closing = threads.submit(shop.pactum.close)
            eventually(lambda: bool(shop.participant._leaving))
            with pytest.raises(pactum.Refused, match="stopping"), caller.transaction(join=False), shop.stock.begin():
                pass
            write(shop.orders, "a")
        closing.result(PATIENCE)
    agree(orders, orders, ["a"])


def test_an_abort_of_open_work_sends_no_statement_that_fails(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    ends: list[object] = []
    monkeypatch.setattr(shop.orders, "_end", lambda *arguments: ends.append(arguments))
    with pytest.raises(KeyError), pactum.transaction() as tx:
        with shop.orders.begin(pactum.Context.parse(tx.header())) as order:
            add(order, "a")
        raise KeyError
    assert ends == []

"""Tasks that wait for each other, are not awaited, or are cancelled."""

import asyncio
import contextlib
import contextvars
import queue
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import httpx
import pytest
from conftest import Shop
from starlette.middleware.base import BaseHTTPMiddleware
from starlette.responses import Response
from support import PATIENCE, Database, agree, eventually, write, write_async

import pactum


async def post(app: Any) -> None:
    async with pactum.carry(httpx.AsyncClient(transport=httpx.ASGITransport(app))) as client:
        await client.post("http://service/")


@pytest.mark.parametrize("in_a_service", [False, True])
@pytest.mark.parametrize("then", ["goes on", "hangs", "raises", "is cancelled"])
def test_no_half_of_a_task_commits(
    then: str, in_a_service: bool, postgres: pactum.Postgres, orders: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pactum._tasks.PATIENCE", 0 if then == "hangs" else PATIENCE)
    half_done = asyncio.Event()
    go_on = asyncio.Event()
    tasks = []

    async def work() -> None:
        await write_async(postgres, "a")
        half_done.set()
        await go_on.wait()
        if then == "raises":
            raise KeyError
        with contextlib.suppress(pactum.PactumError):
            await write_async(postgres, "b")

    async def start(*request: Any) -> None:
        tasks.append(asyncio.create_task(work()))
        await half_done.wait()
        if request:
            await Response()(*request)

    async def run() -> None:
        async with pactum.transaction():
            await (post(pactum.AsgiMiddleware(start)) if in_a_service else start())
            if then == "is cancelled":
                tasks[0].cancel()
            elif then != "hangs":
                go_on.set()

    commits = then == "goes on" and not in_a_service
    with contextlib.nullcontext() if commits else pytest.raises(pactum.Aborted, match="a task"):
        asyncio.run(run())
    assert tasks[0].cancelled() or isinstance(tasks[0].exception(), KeyError | None)
    agree(orders, orders, ["a", "b"] * commits)


async def test_an_awaited_task_may_fail_like_a_helper(postgres: pactum.Postgres, orders: Database) -> None:
    async def work() -> None:
        await write_async(postgres, "a")
        raise KeyError

    async with pactum.transaction():
        await asyncio.gather(work(), return_exceptions=True)
    assert orders.keys() == ["a"]


def test_a_middleware_of_starlette_may_have_the_transaction(postgres: pactum.Postgres, orders: Database) -> None:
    async def handler(*request: Any) -> None:
        await write_async(postgres, "a")
        await Response("done")(*request)

    async def middleware(request: Any, call_next: Any) -> Any:
        async with pactum.transaction():
            return await call_next(request)

    asyncio.run(post(BaseHTTPMiddleware(handler, middleware)))
    assert orders.keys() == ["a"]


async def test_opposite_nestings_are_refused(shop: Shop) -> None:
    async def nest(outer: pactum.Postgres, inner: pactum.Postgres) -> None:
        async with outer.begin():
            await write_async(inner, "a")

    with pytest.raises(pactum.Aborted, match="in the same order"):
        async with pactum.transaction():
            await asyncio.gather(nest(shop.orders, shop.stock), nest(shop.stock, shop.orders), return_exceptions=True)


async def test_a_block_does_not_stop_the_loop_that_it_waits_for(postgres: pactum.Postgres) -> None:
    async def block() -> None:
        with postgres.begin():
            pass

    with pytest.raises(pactum.Aborted, match="needs the event loop"):
        async with pactum.transaction():
            await asyncio.gather(write_async(postgres, "a"), block(), return_exceptions=True)


@pytest.mark.parametrize("in_a_snapshot", [False, True])
def test_repeated_cancellation_ends_a_statement(
    in_a_snapshot: bool, postgres: pactum.Postgres, orders: Database
) -> None:
    sleepers = "from pg_stat_activity where datname = current_database() and wait_event = 'PgSleep'"

    async def sleep() -> None:
        if in_a_snapshot:
            async with pactum.snapshot(postgres) as (order,):
                await order.execute("select pg_sleep(600)")
        else:
            async with pactum.transaction(timeout=600), postgres.begin() as order:
                await order.execute("select pg_sleep(600)")

    async def run() -> None:
        task = asyncio.create_task(sleep())
        await asyncio.to_thread(eventually, lambda: bool(orders.run(f"select pid {sleepers}")))
        while task.cancel():
            await asyncio.sleep(0)
        assert task.cancelled()
        await asyncio.to_thread(eventually, lambda: not orders.run(f"select pid {sleepers}"))

    try:
        asyncio.run(run())
    finally:
        orders.run(f"select pg_terminate_backend(pid) {sleepers}")


@pytest.mark.parametrize("goes_on", [False, True])
@pytest.mark.parametrize("given", ["as an argument", "in a closure", "by inheritance"])
def test_no_half_of_a_thread_commits(
    given: str, goes_on: bool, postgres: pactum.Postgres, orders: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pactum._tasks.PATIENCE", PATIENCE if goes_on else 0)
    half_done, go_on = threading.Event(), threading.Event()

    def work(context: pactum.Context | None = None) -> None:
        for key in "ab":
            write(postgres, key, context)
            half_done.set()
            go_on.wait(PATIENCE)

    with ThreadPoolExecutor(1) as threads, contextlib.ExitStack() as stack:
        stack.callback(go_on.set)
        with contextlib.nullcontext() if goes_on else pytest.raises(pactum.Aborted, match="thread"):
            with pactum.transaction() as tx:
                if given == "as an argument":
                    threads.submit(work, tx)
                elif given == "in a closure":
                    threads.submit(lambda: work(tx))
                else:
                    threads.submit(contextvars.copy_context().run, work)
                assert half_done.wait(PATIENCE)
                if goes_on:
                    go_on.set()
    agree(orders, orders, ["a", "b"] * goes_on)


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_no_half_of_a_task_commits_that_was_handed_the_transaction(
    is_cancelled: bool, postgres: pactum.Postgres, orders: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pactum._tasks.PATIENCE", PATIENCE if is_cancelled else 0)
    half_done = asyncio.Event()

    async def work(context: pactum.Context) -> None:
        await write_async(postgres, "a", context)
        half_done.set()
        await asyncio.Event().wait()

    async def run() -> None:
        async with pactum.transaction() as tx:
            task = contextvars.Context().run(asyncio.create_task, work(tx))
            await half_done.wait()
            if is_cancelled:
                task.cancel()

    with pytest.raises(pactum.Aborted, match="a task"):
        asyncio.run(run())
    agree(orders, orders, [])


def test_a_worker_may_outlive_the_transactions_that_it_serves(postgres: pactum.Postgres, orders: Database) -> None:
    jobs: queue.Queue[pactum.Context | None] = queue.Queue()

    def serve() -> None:
        while context := jobs.get():
            write(postgres, "a", context)
            jobs.task_done()

    with ThreadPoolExecutor(1) as threads, contextlib.ExitStack() as stack:
        stack.callback(jobs.put, None)
        threads.submit(serve)
        for _ in range(2):
            with pactum.transaction() as tx:
                jobs.put(tx)
                jobs.join()
    assert orders.keys() == ["a", "a"]

"""What a call to a service means for the order, the limits and the outcome of its transaction."""

import asyncio
import contextlib
import contextvars
from collections.abc import Callable
from typing import Any

import httpx
import psycopg
import pytest
from conftest import Shop
from support import Database, add, agree, call, eventually

import pactum

DEADLOCK = "do $$ begin raise 'private' using errcode = '40P01'; end $$"
AT_VOTE = f"a7c0170000000001:stock:{1:032x}:0"


def post(handler: Callable[[], object]) -> httpx.Response:
    """Calls a service in this process, which hides its errors."""

    def service(_: object, start_response: Any) -> list[bytes]:
        status = "500 Error"
        with contextlib.suppress(Exception):
            handler()
            status = "200 OK"
        start_response(status, [])
        return []

    def server(*request: Any) -> Any:
        return contextvars.Context().run(pactum.WsgiMiddleware(service), *request)

    with pactum.carry(httpx.Client(transport=httpx.WSGITransport(server))) as client:
        return client.post("http://service/")


def test_a_slow_caller_stays_the_outer_branch(shop: Shop, stock: Database, monkeypatch: pytest.MonkeyPatch) -> None:
    seen = []
    commit = shop.orders.commit
    monkeypatch.setattr("pactum._stream.HOLD", 0.5)
    monkeypatch.setattr(shop.orders, "commit", lambda *branch: (seen.append(stock.keys()), commit(*branch))[1])
    with pactum.transaction() as tx, shop.orders.begin() as order:
        add(order, "a")
        with call(tx) as called, shop.stock.begin(called) as shelf:
            add(shelf, "a")
        (stream,) = shop.participant.streams
        eventually(lambda: stream._last_call == 2 and not stream._calls)
    assert seen == [["a"]]


async def test_many_calls_at_once_commit(postgres: pactum.Postgres, orders: Database) -> None:
    async def count(between: pactum.Context) -> None:
        with call(between) as called:
            async with postgres.begin(called) as order:
                ((balance,),) = await (await order.execute("select balance from accounts")).fetchall()
                await order.execute("update accounts set balance = %s", [balance + 1])

    async with pactum.transaction() as tx:
        with call(tx) as between:
            await asyncio.gather(*(count(between) for _ in range(70)))
            assert [len(line.split(",")) for _, line in between.response_headers()] == [64, 6]
    assert orders.run("select balance from accounts") == [(1070,)]


def test_a_block_that_calls_its_own_process_is_refused(postgres: pactum.Postgres) -> None:
    with pytest.raises(pactum.Aborted, match="answer to this call"), pactum.transaction(), postgres.begin():
        post(lambda: postgres.begin().__enter__())


@pytest.mark.parametrize("statement", [DEADLOCK, "select 'private'::int"])
def test_a_hidden_conflict_reaches_the_caller(statement: str, postgres: pactum.Postgres) -> None:
    def handler() -> None:
        with postgres.begin() as order, contextlib.suppress(psycopg.Error):
            order.execute(statement)

    with pytest.raises(httpx.HTTPStatusError) as raised, pactum.transaction() as tx:
        post(lambda: post(handler).raise_for_status()).raise_for_status()
    assert tx.can_retry == (statement == DEADLOCK)
    assert "private" not in raised.value.response.headers["pactum-aborted"]


@pytest.mark.parametrize(
    ("enlisted", "aborted", "can_retry"),
    [
        (["too-many"], ["conflict; why"], True),
        (["too-many"], ["of a later version; conflict"], False),
        ([], [""], False),
        *(([f"ab07ed000{kind}000000:aborted:{1:032x}:0"], [], kind == 1) for kind in (0, 1)),
    ],
)
@pytest.mark.usefixtures("postgres")
def test_the_reason_of_a_service_is_read(enlisted: list[str], aborted: list[str], can_retry: bool) -> None:
    with pytest.raises(pactum.Aborted, match="called service failed") as raised, pactum.transaction() as tx:
        tx.header()
        tx.record(enlisted, aborted)
    assert raised.value.can_retry == tx.can_retry == can_retry


async def test_an_answer_before_the_enlistment_aborts(postgres: pactum.Postgres) -> None:
    """Without a header, a caller that has no branch would report a commit."""
    with pytest.raises(pactum.Aborted):
        async with pactum.transaction() as tx, postgres.begin():
            with call(tx) as called:
                queued = contextvars.Context().run(asyncio.create_task, postgres.begin(called).__aenter__())
                await asyncio.sleep(0)
            assert called.enlisted_header() == "too-many"
            queued.cancel()
            await asyncio.wait([queued])


@pytest.mark.parametrize("in_a_service", [False, True])
def test_no_work_overtakes_statements_that_wait(
    in_a_service: bool, postgres: pactum.Postgres, orders: Database
) -> None:
    with pytest.raises(pactum.Aborted, match="orders would run before .* in stock"), pactum.transaction() as tx:
        tx.header()
        tx.record([AT_VOTE])
        with call(tx) if in_a_service else contextlib.nullcontext(tx) as context, postgres.begin(context) as order:
            add(order, "a")
    agree(orders, orders, [])

"""Transactions over several services, in Python and in Rust."""

import asyncio
import contextlib
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import httpx
import pytest
import requests
from conftest import Shop
from kit import IS_FULL
from support import PATIENCE, ROLE, Coordinator, Database, Process, add, agree, call, start_service

import pactum

#: Uvicorn closes the connection after a handler has raised, without saying so. The next call must not use it.
CLOSE = {"Connection": "close"}


@pytest.fixture
def coordinator(own_coordinator: Coordinator) -> Coordinator:
    return own_coordinator


@pytest.fixture
def application(coordinator: Coordinator) -> Iterator[None]:
    """This process begins transactions, and has no database."""
    with pactum.connect(coordinator.url):
        yield


@pytest.mark.usefixtures("application")
def test_flask_and_fastapi_commit_together(coordinator: Coordinator, orders: Database, stock: Database) -> None:
    with (
        start_service("flask", coordinator, "orders", orders) as flask,
        start_service("fastapi", coordinator, "stock", stock) as fastapi,
        pactum.carry(requests.Session()) as session,
        pactum.carry(httpx.Client(timeout=PATIENCE)) as client,
    ):
        with pactum.transaction():
            session.post(f"http://{flask.address}/a").raise_for_status()
            client.post(f"http://{fastapi.address}/a").raise_for_status()
        agree(orders, stock, ["a"])

        # Its error names the branch, so that the transaction aborts although the caller ignores it.
        for bad, good in [(flask, fastapi), (fastapi, flask)]:
            with pytest.raises(pactum.Aborted, match="KeyError"), pactum.transaction():
                assert session.post(f"http://{bad.address}/bad", headers=CLOSE).status_code == 500
                session.post(f"http://{good.address}/b").raise_for_status()
        agree(orders, stock, ["a"])

        async def run() -> None:
            async with pactum.carry(httpx.AsyncClient(timeout=PATIENCE)) as client, pactum.transaction():
                calls = [f"http://{flask.address}/c", f"http://{fastapi.address}/thread/c"]
                for response in await asyncio.gather(*map(client.post, calls)):
                    response.raise_for_status()

        asyncio.run(run())
        agree(orders, stock, ["a", "c"])

        for path in ("dependency", "late"):
            with pactum.transaction():
                client.post(f"http://{fastapi.address}/{path}/{path}").raise_for_status()
        assert stock.keys() == ["a", "c", "dependency", "late"]

        with pytest.raises(InterruptedError), pactum.transaction() as tx:
            assert session.post(f"http://{flask.address}/crash").status_code == 500
            assert len(tx._branch_set()[0]) == 1
            raise InterruptedError

        for address in (flask.address, fastapi.address):
            assert requests.post(f"http://{address}/a", headers={"pactum-context": "x"}).status_code == 400


@pytest.mark.usefixtures("application")
@pytest.mark.parametrize("kind", ["fastapi", "fastapi-with-middleware"])
def test_the_response_waits_for_a_dependency(kind: str, coordinator: Coordinator, stock: Database) -> None:
    with (
        start_service(kind, coordinator, "stock", stock) as service,
        pactum.carry(httpx.Client(timeout=PATIENCE)) as client,
    ):
        for path in ("dependency", "empty", "joined", "streamed"):
            with pactum.transaction():
                client.post(f"http://{service.address}/{path}/{path}").raise_for_status()
        # It does not wait for a task. That one fails after the response, and before the commit.
        with pytest.raises(pactum.Aborted), pactum.transaction():
            client.post(f"http://{service.address}/half/half").raise_for_status()
            httpx.get(f"http://{service.address}/fail", timeout=PATIENCE).raise_for_status()
        agree(stock, stock, ["dependency", "empty", "joined", "streamed"])


@pytest.mark.usefixtures("application")
@pytest.mark.parametrize("kind", ["flask", "fastapi"])
def test_a_request_that_fails_takes_its_work_along(kind: str, coordinator: Coordinator, stock: Database) -> None:
    with (
        start_service(kind, coordinator, "stock", stock) as service,
        pactum.carry(requests.Session()) as session,
    ):
        with pytest.raises(pactum.Aborted, match="the request failed"), pactum.transaction():
            assert session.post(f"http://{service.address}/after/bad", headers=CLOSE).status_code == 500
            session.post(f"http://{service.address}/after/again")
        # Both calls change the same row.
        with pactum.transaction():
            for key in "ab":
                session.post(f"http://{service.address}/after/{key}").raise_for_status()
        agree(stock, stock, ["a", "b"])


@pytest.mark.parametrize("status", ["404 Not Found", "503 Service Unavailable"])
def test_a_request_that_fails_takes_the_work_of_its_calls_along(status: str, shop: Shop, orders: Database) -> None:
    """A status below 500 is an answer like any other."""

    def service(_: object, start_response: Any) -> list[bytes]:
        with call(pactum.current()) as called, shop.orders.begin(called) as order:
            add(order, "a")
        start_response(status, [])
        return []

    with contextlib.suppress(pactum.Aborted), pactum.transaction() as tx:
        environ = {"HTTP_PACTUM_CONTEXT": tx.header()}
        pactum.WsgiMiddleware(service)(environ, lambda _, headers: tx.record(value for _, value in headers))
    agree(orders, orders, ["a"] * (status < "500"))


def add_in_rust(bank: Process, context: pactum.Context, key: str) -> None:
    """Calls a participant that uses the Rust SDK. It has a protocol of its own."""
    host, port = bank.address.split(":")
    with socket.create_connection((host, int(port))) as connection, connection.makefile() as answer:
        connection.sendall(f"{context.header()} {key} 0 1\n".encode())
        enlisted, result = answer.readline().split(" ", 1)
    context.record([] if enlisted == "-" else [enlisted])
    assert result == "ok\n", result


@pytest.mark.usefixtures("application")
@pytest.mark.parametrize(
    ("python_dies", "rust_dies", "committed"),
    [
        (None, None, True),
        ("prepared", None, False),
        ("decided", None, True),
        ("committed", None, True),
        # The Rust SDK's own tests have these crashes too.
        *([(None, "prepared:1", False), (None, "decision-received:1", True)] if IS_FULL else []),
    ],
)
def test_python_and_rust_commit_together(
    python_dies: str | None,
    rust_dies: str | None,
    committed: bool,
    coordinator: Coordinator,
    orders: Database,
    stock: Database,
) -> None:
    rust = [ROLE, "bank", "--listen", "127.0.0.1:0", "--name", "stock", "--database", stock.url]
    rust += ["--coordinator", coordinator.url]
    with (
        start_service("flask", coordinator, "orders", orders, *filter(None, [python_dies])) as shop,
        Process(*rust, trap=["--kill-at", rust_dies] if rust_dies else []) as bank,
        ThreadPoolExecutor() as threads,
    ):
        # Starts the one that dies again, while the application waits for the outcome.
        restarted = threads.submit(shop.restart) if python_dies else None
        restarted = threads.submit(bank.restart) if rust_dies else restarted
        try:
            with pactum.transaction() as tx, pactum.carry(requests.Session()) as session:
                session.post(f"http://{shop.address}/a").raise_for_status()
                add_in_rust(bank, tx, "a")
        except pactum.Aborted:
            assert not committed
        else:
            assert committed
        if restarted:
            restarted.result(PATIENCE)
        agree(orders, stock, ["a"] * committed)

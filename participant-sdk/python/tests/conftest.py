import asyncio
import inspect
from collections.abc import Iterator
from pathlib import Path

import pytest
from support import Coordinator, Database

import pactum


def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Runs each `async def` test in an event loop of its own. The other tests are left to pytest."""
    if not inspect.iscoroutinefunction(test := pyfuncitem.obj):
        return None
    asyncio.run(test(**{name: pyfuncitem.funcargs[name] for name in inspect.signature(test).parameters}))
    return True


@pytest.fixture(scope="session")
def coordinator(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Coordinator]:
    with Coordinator(tmp_path_factory.mktemp("coordinator")) as coordinator:
        yield coordinator


@pytest.fixture
def own_coordinator(tmp_path: Path) -> Iterator[Coordinator]:
    """A coordinator for one test. With a shared one, an earlier test's transaction could trigger a planned crash."""
    with Coordinator(tmp_path) as coordinator:
        yield coordinator


@pytest.fixture(scope="session")
def databases() -> tuple[Database, Database]:
    return Database("orders"), Database("stock")


@pytest.fixture
def orders(databases: tuple[Database, Database]) -> Database:
    return databases[0].clear()


@pytest.fixture
def stock(databases: tuple[Database, Database]) -> Database:
    return databases[1].clear()


class Shop:
    """This process, with both databases."""

    def __init__(self, coordinator: Coordinator, orders: Database, stock: Database, one_phase: bool = False) -> None:
        self.orders = pactum.Postgres("orders", orders.url, one_phase=one_phase)
        self.stock = pactum.Postgres("stock", stock.url)
        self.pactum = pactum.connect(coordinator.url, databases=[self.orders, self.stock])
        assert self.pactum._participant is not None
        self.participant = self.pactum._participant


@pytest.fixture
def shop(coordinator: Coordinator, orders: Database, stock: Database) -> Iterator[Shop]:
    shop = Shop(coordinator, orders, stock)
    yield shop
    shop.pactum.close()


@pytest.fixture
def postgres(coordinator: Coordinator, orders: Database) -> Iterator[pactum.Postgres]:
    database = pactum.Postgres("orders", orders.url)
    with pactum.connect(coordinator.url, databases=[database]):
        yield database

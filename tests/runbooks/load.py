"""Writers that go on while a test reads or backs up the databases."""

import contextlib
import itertools
from collections.abc import Iterator, Sequence
from functools import partial

from kit import IS_FULL, LIMIT, Clients
from kit.sql import Connection, value

from .programs import Gateway
from .servers import Server

AMOUNTS = "SELECT amount FROM entries"

#: The seconds between two transfers of a writer.
PAUSE = 0.005 if IS_FULL else 0.05


class Transfers:
    """Each transfer books a unique amount: plus in `orders`, and minus in `stock`. So the sum of both is always 0."""

    def __init__(self, orders: Server, stock: Server, gateways: Sequence[Gateway]) -> None:
        for server in (orders, stock):
            server.sql("SET ROLE shop; CREATE TABLE entries (amount int PRIMARY KEY)")
        #: The receipt of each transfer that has committed, by its amount.
        self.receipts: dict[int, str] = {}
        self._gateways, self._amounts = gateways, itertools.count(1)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Runs a writer at each gateway. Nothing is retried: one abort fails the test."""
        orders = [gateway.connect("orders") for gateway in self._gateways]
        stock = [gateway.connect("stock") for gateway in reversed(self._gateways)]
        work = [partial(self._write, *pair) for pair in zip(orders, stock, strict=True)]
        with Clients(*work, pause=PAUSE) as writers:
            writers.wait_for_more(lambda: len(self.receipts), 6)
            yield
            writers.wait_for_more(lambda: len(self.receipts), 6)

        for connection in orders + stock:
            connection.close()

    def committed(self) -> set[int]:
        return set(self.receipts)

    def _write(self, orders: Connection, stock: Connection) -> None:
        amount = next(self._amounts)
        with orders.transaction():
            context = value(orders, "SELECT pactum.begin(%s)", str(LIMIT))
            orders.execute("INSERT INTO entries VALUES (%s)", [amount])
            with stock.transaction():
                joined = value(stock, "SELECT pactum.join(%s)", context)
                stock.execute("INSERT INTO entries VALUES (%s)", [-amount])
            receipt = value(orders, "SELECT pactum.include(%s)", joined)
        self.receipts[amount] = receipt


def check_amounts(orders: list[int], stock: list[int], earlier: set[int]) -> None:
    """Checks that each transfer is in both databases or in none, and that those in `earlier` are in both."""
    halves = set(orders) ^ {-amount for amount in stock}
    assert not halves, f"the sum is {sum(orders + stock)}: these are in one database only: {halves}"
    assert earlier <= set(orders), f"these had committed before, and are missing: {earlier - set(orders)}"

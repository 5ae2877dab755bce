"""Writers that go on while a test reads or backs up the databases."""

import contextlib
import itertools
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor

from kit import IS_FULL, LIMIT, until
from kit.sql import value

from .programs import Gateway
from .servers import Server

AMOUNTS = "SELECT amount FROM entries"

#: The seconds between two transfers of a writer.
PAUSE = 0.005 if IS_FULL else 0.05


class Transfers:
    """Each books an amount of its own: plus in `orders`, and minus in `stock`. So the sum of both is always 0."""

    def __init__(self, orders: Server, stock: Server, gateways: Sequence[Gateway]) -> None:
        for server in (orders, stock):
            server.sql("SET ROLE shop; CREATE TABLE entries (amount int PRIMARY KEY)")
        #: Of those that have committed, by amount.
        self.receipts: dict[int, str] = {}
        self._gateways, self._amounts = gateways, itertools.count(1)
        self._writers: list[Future[None]] = []

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Runs a writer at each gateway. Nothing is retried: one abort fails the test."""
        stop, (one, two) = threading.Event(), self._gateways
        with ThreadPoolExecutor() as pool:
            self._writers = [pool.submit(self._write, *pair, stop) for pair in ((one, two), (two, one))]
            try:
                self.wait_for_more()
                yield
                self.wait_for_more()
            finally:
                stop.set()
        for writer in self._writers:
            writer.result()

    def wait_for_more(self) -> None:
        enough = len(self.receipts) + 6
        until("more transfers commit", lambda: len(self.committed()) >= enough)

    def committed(self) -> set[int]:
        for writer in self._writers:
            if writer.done():
                writer.result()
        return set(self.receipts)

    def _write(self, root: Gateway, branch: Gateway, stop: threading.Event) -> None:
        with root.connect("orders") as orders, branch.connect("stock") as stock:
            while not stop.wait(PAUSE):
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
    """Each transfer is in both databases or in none, and the earlier ones are in both."""
    halves = set(orders) ^ {-amount for amount in stock}
    assert not halves, f"the sum is {sum(orders + stock)}: these are in one database only: {halves}"
    assert earlier <= set(orders), f"these had committed before, and are missing: {earlier - set(orders)}"

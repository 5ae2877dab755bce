"""The system that each test starts with, and the checks of its answers, rows and messages."""

import contextlib
import itertools
import signal
import sys
import unittest
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from unittest import mock

import psycopg
from kit import ENVIRONMENT, IS_FULL, LIMIT, Relay, database_options, is_empty, pactum, until
from kit.resources import cleanup, temporary_directory
from kit.sql import Connection, value

from .clients import Receiver, Sale
from .programs import Gateway
from .servers import Server, url

#: Marks a test that repeats, in another variant, a rule that CI already tests.
repetition = unittest.skipUnless(IS_FULL, "tests/full repetitions")

ASK_AGAIN = ("pending", "unknown")

#: The tests would wait for these timers, so they are shortened. That is safe, because each only triggers a retry.
TIMERS = {
    "log::TRY_WRITE_PERIOD": "2s",
    "relay::TRY_AGAIN": "300ms",
    "sdk::DECISION_PATIENCE": "1s",
    "sdk::QUARANTINE_INTERVAL": "1s",
    "sdk::SCAN_INTERVAL": "2s",
}


class Stage(unittest.TestCase):
    """`orders`, `stock` and `log` are the current primaries. New processes connect to the URLs in `urls`."""

    def run(self, result: unittest.TestResult | None = None) -> unittest.TestResult | None:
        """Runs one test, stops everything that it has started, and prints the processes' logs if it has failed."""
        result = result or self.defaultTestResult()
        problems = len(result.failures + result.errors)
        older = cleanup.pop_all()
        try:
            with cleanup:
                self.home = temporary_directory(in_memory=True)
                super().run(result)
                if len(result.failures + result.errors) > problems:
                    for log in sorted(self.home.glob("*.log")):
                        print(f"\n--- {log.name}", *log.read_text().splitlines()[-30:], sep="\n", file=sys.stderr)
        finally:
            cleanup.push(older)
        return result

    def setUp(self) -> None:
        # Limit the whole test, because a single SQL statement could wait for ever.
        signal.signal(signal.SIGALRM, lambda *_: self.fail("the test hangs"))
        signal.alarm(5 * LIMIT)
        self.addCleanup(signal.alarm, 0)
        self.choose_timers({})
        self.orders, self.stock, self.log = map(Server.empty, ("orders", "stock", "log"))
        for server in (self.orders, self.stock):
            server.sql("SET ROLE shop; CREATE TABLE sales (number int UNIQUE DEFERRABLE INITIALLY DEFERRED)")
        self.urls = {"orders": url(self.orders), "stock": url(self.stock), "log": url(self.log)}
        pactum("outbox", "install", "--database", self.urls["orders"])
        self.make_programs()

    def make_programs(self) -> None:
        """Makes the gateways, the relay and its receiver. Only the receiver runs yet."""
        self.one, self.two = Gateway(self.home / "one.log"), Gateway(self.home / "two.log")
        self.gateways = [self.one, self.two]
        self.relay = Relay(self.home / "relay.log")
        self.receiver = Receiver(lambda: self.stock.rows())
        self.sales: list[Sale] = []
        self._numbers = itertools.count(1)

    def choose_timers(self, more: Mapping[str, str]) -> None:
        """Sets the timers of the processes that this test starts from now on. Only a build for tests follows them."""
        chosen = ",".join(f"{name}={length}" for name, length in {**TIMERS, **more}.items())
        cleanup.enter_context(mock.patch.dict(ENVIRONMENT, TEST_TIMERS=chosen))

    # The operator

    def databases(self) -> list[str]:
        return database_options({name: self.urls[name] for name in ("orders", "stock")})

    def options(self) -> list[str]:
        return [f"--log={self.urls['log']}", *self.databases()]

    def start(self, *options: str) -> None:
        """Starts the gateways with these options, and then the relay."""
        self.start_gateways(*options)
        self.start_relay()

    def start_gateways(self, *options: str) -> None:
        for gateway in self.gateways:
            gateway.spawn(*self.options(), *options)
        for gateway in self.gateways:
            gateway.wait_ready()

    def start_one_gateway(self, *options: str) -> None:
        """Starts the gateway `one`, and leaves `two` out of the later steps and checks."""
        self.gateways = [self.one]
        self.start_gateways(*options)

    def start_relay(self, source: str | None = None) -> None:
        source = source or f"--log={self.urls['log']}"
        self.relay.start(f"--database={self.urls['orders']}", f"--to={self.receiver.url}", source)

    def stop_gateways(self) -> None:
        for gateway in self.gateways:
            gateway.stop()

    def kill_gateways(self) -> None:
        """Pauses both gateways before it kills them, so that neither takes over the other's transactions."""
        for gateway in self.gateways:
            gateway.process.send_signal(signal.SIGSTOP)
        for gateway in self.gateways:
            gateway.kill()

    def restart_gateways(self, *options: str) -> None:
        """The rolling restart of docs/gateway/gateways.md."""
        for gateway in self.gateways:
            gateway.stop()
            gateway.start(*self.options(), *options)

    def add_standby(self, name: str, is_synchronous: bool = True) -> Server:
        primary: Server = getattr(self, name)
        standby = primary.standby(is_synchronous)
        self.urls[name] = url(primary, standby)
        return standby

    def log_command(self, *arguments: str) -> str:
        return pactum("log", *arguments, "--log", self.urls["log"])

    # The clients

    def begin(self, root: Gateway | None = None) -> Sale:
        """Begins a sale at one gateway, and prepares its branch through the other. The sale stays undecided."""
        first = root or self.gateways[len(self.sales) % len(self.gateways)]
        other = self.gateways[self.gateways.index(first) - 1]
        sale = until("a sale begins", lambda: Sale(next(self._numbers), first, other), ignoring=psycopg.Error)
        self.sales.append(sale)
        return sale

    def sell(self, root: Gateway | None = None) -> Sale:
        return until("a sale commits", lambda: self.begin(root), lambda sale: sale.commit() == "committed")

    def trade(self) -> None:
        """Commits a sale at each gateway. Further sales end with a rollback, a failed commit and a lost answer.

        The gateways take turns at those further sales. In tests/full, each gateway gets all three.
        """
        with contextlib.ExitStack() as stack:
            for gateway in self.gateways:
                stack.enter_context(gateway.pooling())
            for gateway in self.gateways:
                self.sell(gateway)
            for end in (Sale.roll_back, Sale.abort, Sale.lose_answer):
                for _ in range(len(self.gateways) if IS_FULL else 1):
                    end(self.begin())
        self.settle()

    def sell_without_stock(self) -> Sale:
        """Commits a sale while Pactum is locked out of `stock`. Its branch stays prepared there until `let_in`."""
        self.orders.sql("ALTER DATABASE postgres SET pactum.commit_order = 'none'")
        sale = self.begin(self.one)
        self.orders.sql("ALTER DATABASE postgres RESET pactum.commit_order")
        self.stock.lock_out()
        self.assertEqual(sale.commit(), "committed")
        until("the root has committed", lambda: sale.number in self.orders.rows())
        self.assertNotIn(sale.number, self.stock.rows())
        return sale

    # The checks

    def settle(self) -> None:
        """Waits for all branches and messages, and checks the rows against the answers. Call it with no sale open."""
        until("no branch is prepared", lambda: self.stock.prepared() + self.orders.prepared(), is_empty)
        rows = self.orders.rows()
        self.assertEqual(self.stock.rows(), rows, "the databases differ")
        for sale in self.sales:
            self.assertNotIn("aborted" if sale.number in rows else "committed", sale.answers, f"the rows deny {sale}")
        until("each message has arrived", lambda: rows - self.receiver.accepted, is_empty)
        self.assertEqual(self.receiver.early, set(), "these messages came before their rows")
        self.assertEqual(self.receiver.accepted, rows)

    def ask_again(self, without_record: str | None = None, but: Collection[Sale] = ()) -> None:
        """Checks each sale's outcome against the rows of `orders`. An aborted sale may also be `without_record`."""
        rows, sales = self.orders.rows(), [sale for sale in self.sales if sale not in but]
        self.expect([sale for sale in sales if sale.number in rows], "committed")
        self.expect([sale for sale in sales if sale.number not in rows], "aborted", without_record or "aborted")

    def expect(self, sales: Sequence[Sale], *right: str) -> None:
        """Checks that each gateway gives one of the `right` outcomes for these sales, and keeps doing so.

        A gateway may first answer `pending` or `unknown`. When it is asked again, it must answer at once. CI asks only
        the first gateway again, and tests/full asks each gateway twice more.
        """
        with contextlib.ExitStack() as stack:
            connections = [
                stack.enter_context(until("a client connects", partial(each.connect, "orders"), ignoring=psycopg.Error))
                for each in self.gateways
            ]
            for connection, sale in itertools.product(connections, sales):
                self.assertIn(_outcome(connection, sale, set(ASK_AGAIN) - set(right)), right, sale)
            for connection, sale in itertools.product(2 * connections if IS_FULL else connections[:1], sales):
                self.assertIn(_outcome(connection, sale, ()), right, sale)

    def all_is_well(self, without_record: str | None = None, but: Collection[Sale] = ()) -> None:
        """Checks after a runbook that old outcomes hold, that new sales work, and that `pactum check` passes."""
        self.settle()
        old = list(self.sales)
        self.ask_again(without_record, but)
        self.trade()
        self.ask_again(but=old)
        for gateway in self.gateways:
            gateway.wait_ready()
            gateway.wait_passes("check")


def _outcome(connection: Connection, sale: Sale, passing: Collection[str]) -> str:
    return until(
        f"there is an outcome for {sale}",
        lambda: sale.note(value(connection, "SELECT pactum.outcome(%s)", sale.receipt)),
        lambda answer: answer not in passing,
    )

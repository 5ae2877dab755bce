"""A database or the log is down, refuses writes, or has no free connection."""

import psycopg
from kit import LIMIT, PASSWORD, Coordinator, side_by_side, until
from kit.sql import value

from .clients import Sale
from .stage import Stage, repetition


class Database(Stage):
    def test_one_is_down_at_the_start(self) -> None:
        self.start()
        self.trade()
        self.begin()
        half = self.sell_without_stock()
        self.kill_gateways()
        self.stock.let_in()
        self.orders.stop()

        for gateway in self.gateways:
            gateway.spawn(*self.options())
        for gateway in self.gateways:
            gateway.wait_not_ready("orders", "refused")
            self.assertEqual(value(gateway.connect("stock"), "SELECT 1"), 1)
            gateway.wait_says("orders", "status")
            gateway.wait_fails("check")
        until("the branches in stock have ended", lambda: not self.stock.prepared())
        self.assertIn(half.number, self.stock.rows())

        self.orders.start()
        for gateway in self.gateways:
            gateway.wait_ready()
        self.all_is_well()

        self.stock.stop()
        self.one.wait_says("refused", "status")
        self.one.wait_fails("doctor")

    def test_a_wrong_password_ends_the_start(self) -> None:
        self.urls["stock"] = self.urls["stock"].replace(PASSWORD, "wrong")
        self.one.spawn(*self.options())
        self.assertGreater(self.one.wait(), 0)
        self.assertIn("password authentication failed", self.one.printed())

    def test_clients_hold_all_connections(self) -> None:
        # The reserved connections are for the test and the receiver, which read the rows.
        self.stock.restart(max_connections=50, superuser_reserved_connections=25)
        # A commit that takes longer comes with a warning.
        self.start(f"--set=finished_bound={LIMIT}s")
        sales = [self.begin() for _ in range(20)]
        clients = []
        with self.assertRaisesRegex(psycopg.OperationalError, "connection slots|too many"):
            for _ in range(25):
                clients.append(self.one.connect("stock"))
        self.assertEqual(set(side_by_side(len(sales), Sale.commit, sales)), {"committed"})
        self.assertEqual([warning for sale in sales for warning in sale.warnings], [])
        self.settle()
        for client in clients:
            client.close()
        self.ask_again()


class Log(Stage):
    @repetition
    def test_readiness_with_a_coordinator_inside(self) -> None:
        self.start()
        self.break_the_log()
        self.all_is_well()

    def test_readiness_with_a_separate_coordinator(self) -> None:
        coordinator = Coordinator(self.home / "coordinator.log")
        coordinator.spawn(f"--log={self.urls['log']}")
        for gateway in self.gateways:
            gateway.spawn(f"--coordinator={coordinator.url}", *self.databases())
        self.start_relay(f"--coordinator={coordinator.url}")
        self.break_the_log()
        self.relay.wait_ready()
        coordinator.kill()
        self.relay.wait_not_ready()

    def break_the_log(self) -> None:
        self.works()
        self.log.stop()
        for gateway in self.gateways:
            gateway.wait_not_ready("log")
        self.log.start()
        self.works()
        self.log.configure("default_transaction_read_only", "on")
        for gateway in self.gateways:
            gateway.wait_not_ready("log")
        self.log.configure("default_transaction_read_only", "off")
        self.works()

    def works(self) -> None:
        for gateway in self.gateways:
            gateway.wait_ready()
        self.trade()
        self.ask_again()

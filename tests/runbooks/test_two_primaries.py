"""A standby was promoted, and the former primary still runs. It comes first in each address."""

import psycopg
from kit import for_seconds, until
from kit.sql import Connection, value

from .programs import Gateway
from .servers import Server, url
from .stage import Stage, repetition


def port_of(connection: Connection) -> int | None:
    try:
        return int(value(connection, "SELECT inet_server_port()"))
    except psycopg.OperationalError:
        return None


def port_behind(gateway: Gateway) -> int | None:
    """The server that a new client of `orders` gets."""
    try:
        with gateway.connect("orders") as connection:
            return port_of(connection)
    except psycopg.OperationalError:
        return None


class LogInOrders(Stage):
    """The log, the root's clients and the outbox are on the server that fails over."""

    @repetition
    def test_synchronous_promotion_while_all_run(self) -> None:
        self.stop_the_old_one(self.promote(is_synchronous=True, is_running=True))

    def test_asynchronous_promotion_while_all_run(self) -> None:
        self.stop_the_new_one(self.promote(is_synchronous=False, is_running=True))

    @repetition
    def test_synchronous_promotion_before_the_start(self) -> None:
        self.stop_the_new_one(self.promote(is_synchronous=True, is_running=False))

    def test_asynchronous_promotion_before_the_start(self) -> None:
        self.stop_the_old_one(self.promote(is_synchronous=False, is_running=False))

    def promote(self, is_synchronous: bool, is_running: bool) -> Server:
        old, new = self.orders, self.add_standby("orders", is_synchronous)
        self.urls["log"] = self.urls["orders"]
        self.start()
        self.trade()
        clients, rows = [gateway.connect("orders") for gateway in self.gateways], old.rows()
        if not is_running:
            self.relay.stop()
            self.stop_gateways()
        new.catch_up_with(old)
        new.promote()
        self.orders = new
        if not is_running:
            self.start_gateways()

        until("clients get the new primary", lambda: set(map(port_behind, self.gateways)) == {new.port})
        until("connections to the old one are closed", lambda: not any(map(port_of, clients)))
        if not is_running:
            self.start_relay()
        self.trade()
        self.ask_again()
        self.assertEqual(old.rows(), rows)
        for gateway in self.gateways:
            gateway.wait_says("two primaries", "status")
            gateway.wait_fails("check")
            gateway.wait_fails("doctor")
        return old

    def stop_the_old_one(self, old: Server) -> None:
        old.crash()
        self.all_is_well()
        for gateway in self.gateways:
            gateway.wait_passes("doctor")
            self.assertNotIn("two primaries", gateway.pactum("status"))

    def stop_the_new_one(self, old: Server) -> None:
        # Only a relay that goes back finds this message, and only a coordinator that does changes these rows.
        old.sql("SET synchronous_commit = local; SELECT pactum_participant.publish('parcels', 'sold', '0')")
        incarnations = "SELECT each::text FROM pactum.incarnations AS each ORDER BY 1"
        before = old.sql(incarnations)
        self.orders.stop()
        for _ in for_seconds(5):
            self.assertEqual([port_behind(gateway) for gateway in self.gateways], [None, None])
        self.assertEqual(old.sql(incarnations), before)
        self.orders.start()
        old.crash()
        self.all_is_well()


class LogAlone(Stage):
    def test_a_relay_with_both_hosts_moves(self) -> None:
        new = self.add_standby("log", is_synchronous=False)
        self.start()
        self.promote_and_sell(new)
        self.settle()
        self.ask_again()
        self.one.wait_says("two primaries", "status")
        self.log.crash()
        self.all_is_well()

    def test_a_relay_with_only_the_old_host_holds_messages(self) -> None:
        new = self.add_standby("log", is_synchronous=False)
        self.start_gateways()
        self.start_relay(f"--log={url(self.log)}")
        number = self.promote_and_sell(new)
        for _ in for_seconds(1):
            self.assertNotIn(number, self.receiver.accepted)
        self.relay.stop()
        self.start_relay()
        self.settle()
        self.ask_again()

    def promote_and_sell(self, new: Server) -> int:
        """Only the new primary has the decision of a sale that is unfinished for a while."""
        self.trade()
        self.stop_gateways()
        new.catch_up_with(self.log)
        new.promote()
        self.start_gateways()
        half = self.sell_without_stock()
        for _ in for_seconds(1):
            self.assertEqual(self.receiver.early, set(), "these messages came before their rows")
        self.stock.let_in()
        until("the branch has committed", lambda: half.number in self.stock.rows())
        return half.number

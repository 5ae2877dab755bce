"""What an operator's tools say about gateways, relays and messages, and what input they accept."""

from kit import PASSWORD, for_seconds, pactum

from .stage import Stage


class Messages(Stage):
    def test_status_names_those_that_wait(self) -> None:
        self.start_gateways()
        self.sell()
        self.status_names_the_destination()
        self.start_relay()
        self.nothing_waits()

        self.receiver.status = 503
        self.sell()
        self.status_names_the_destination()
        self.receiver.status = 200
        self.nothing_waits()

    def test_a_rejected_one_is_a_warning_until_it_is_sent(self) -> None:
        self.start()
        self.receiver.status = 422
        self.sell()
        self.status_names_the_destination()
        for gateway in self.gateways:
            gateway.wait_fails("check")
            gateway.wait_says("messages_waiting:orders", "doctor")

        self.receiver.status = 200
        pactum("outbox", "retry", "--all", "--database", self.urls["orders"])
        self.nothing_waits()
        for gateway in self.gateways:
            gateway.wait_passes("check")
            gateway.wait_passes("doctor")

    def test_a_relay_is_ready_while_it_can_read_its_database_and_the_log(self) -> None:
        self.start()
        self.relay.wait_ready()
        for server in (self.orders, self.log):
            server.stop()
            self.relay.wait_not_ready()
            self.relay.wait_live()
            server.start()
            self.relay.wait_ready()
        self.all_is_well()

    def status_names_the_destination(self) -> None:
        for gateway in self.gateways:
            gateway.wait_says("parcels", "status")

    def nothing_waits(self) -> None:
        self.settle()
        for gateway in self.gateways:
            gateway.wait_passes("check")


class Commands(Stage):
    def test_the_running_settings_are_those_of_the_gateway(self) -> None:
        self.start_gateways()
        shown = self.one.json("config", "show", "--running")
        settings = {setting["key"]: setting["value"] for setting in shown["settings"]}
        self.assertEqual(settings["listen"], f"127.0.0.1:{self.one.port}")
        self.assertEqual(settings["gateway.monitor_listen"], f"127.0.0.1:{self.one.monitor}")
        self.assertRegex(settings["gateway.databases"], f"stock=.*:{self.stock.port}")
        self.assertNotIn(PASSWORD, str(shown) + self.one.pactum("config", "show", "--running"))

    def test_tx_show_takes_a_receipt_or_a_context(self) -> None:
        self.start_gateways()
        sale = self.sell()
        for gateway in self.gateways:
            for name in (sale.gid, sale.receipt, sale.context):
                shown = gateway.pactum("tx", "show", name)
                self.assertIn(sale.gid, shown)
                self.assertIn("commit", shown)


class DatabaseFile(Stage):
    def test_comments_and_line_ends(self) -> None:
        self.serve("# the shop\norders={orders} # the root\nstock={stock}\t# a branch\n")
        self.stop_gateways()
        self.serve("orders={orders}\rstock={stock}\r\n")

    def test_an_ignored_parameter_is_reported_once(self) -> None:
        self.choose_timers({"command::LOGINS_PERIOD": "200ms"})
        self.serve("orders={orders}\nstock={stock}?keepalives_count=3\n")
        for _ in for_seconds(1):
            lines = self.one.printed().splitlines()
            self.assertEqual(sum("WARN" in line and "keepalives_count" in line for line in lines), 1)

    def databases(self) -> list[str]:
        return [f"--database-file={self.home}/databases"]

    def serve(self, lines: str) -> None:
        (self.home / "databases").write_text(lines.format(**self.urls))
        self.start_one_gateway()
        self.sell()

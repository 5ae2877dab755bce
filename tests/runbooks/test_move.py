"""The section "Move the log" of docs/databases/backup.md."""

from kit import free_port, pactum

from .servers import url
from .stage import Stage


class Move(Stage):
    def test_to_a_new_address(self) -> None:
        self.start()
        self.trade()
        self.ask_again()
        self.trade()
        self.stop_gateways()
        self.relay.stop()
        self.log.stop()
        self.log.port = free_port()
        self.urls["log"] = url(self.log.start())
        self.log_command("release", "--all", "--reason=moved")
        self.start()
        self.all_is_well("forgotten")

    def test_from_sqlite_with_prepared_branches(self) -> None:
        self.urls["log"] = f"sqlite:{self.home}/log.db"
        # A relay cannot read a log in SQLite, so it asks the gateway's coordinator.
        peer = f"127.0.0.1:{free_port()}"
        self.start_one_gateway(f"--peer-listen={peer}")
        self.start_relay(f"--coordinator=http://{peer}")
        self.trade()
        self.ask_again()
        self.begin()
        self.sell_without_stock()

        self.kill_gateways()
        self.relay.stop()
        self.stock.let_in()
        pactum("log", "move", "--log", self.urls["log"], "--to", url(self.log))
        self.urls["log"] = url(self.log)
        self.gateways = [self.one, self.two]
        self.start_relay()
        self.start_gateways()
        self.all_is_well()

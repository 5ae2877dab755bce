"""The section "Replacing a database" of docs/databases/databases.md."""

from kit import until

from .servers import Server, url
from .stage import Stage


class Replacement(Stage):
    def test_while_a_commit_is_unfinished_there(self) -> None:
        self.start()
        self.trade()
        self.ask_again()
        half = self.sell_without_stock()
        [identifier] = self.stock.sql("SELECT system_identifier FROM pg_control_system()")

        self.stop_gateways()
        old, new = self.stock, Server.empty("another")
        new.restore_dump(old.dump())
        self.stock, self.urls["stock"] = new, url(new)
        old.stop()
        self.start_gateways()
        for gateway in self.gateways:
            gateway.wait_says(f"--replaces {identifier}", "tx", "show", half.gid)
        self.ask_again(but=[half])
        self.assertNotIn(half.number, self.receiver.accepted)

        # A hazard ends the transaction, so its message would be sent before the data is corrected.
        self.relay.stop()
        self.restart_gateways("--replaces", "1", "--replaces", str(identifier))
        self.one.wait_says("hazard", "heuristic", "list")
        self.two.wait_fails("check")
        # Both may drive the commit, and each calls it committed until its own participant has found the hazard.
        until(
            "neither gateway drives it",
            lambda: not any(each.metric("pactum_transactions_in_flight") for each in self.gateways),
        )
        self.expect([half], "heuristic")
        self.ask_again(but=[half])

        new.sql(f"INSERT INTO sales VALUES ({half.number})")
        self.two.forget(half.gid, "booked again")
        self.start_relay()
        self.all_is_well()
        self.restart_gateways()
        self.all_is_well()

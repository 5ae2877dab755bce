"""The sections "Restore the log" and "Copy a system for tests" of docs/databases/backup.md."""

from collections.abc import Callable

from kit import until

from .servers import Server, url
from .stage import Stage, repetition


class Restore(Stage):
    @repetition
    def test_from_files(self) -> None:
        self.restore(self.log.copy, self.log.restore_files, is_restarted=False)

    def test_from_a_dump_that_does_not_know_the_coordinators(self) -> None:
        self.restore(self.log.dump, self.log.restore_dump, is_restarted=True)

    def test_a_commit_that_the_release_rolls_back_is_not_called_aborted(self) -> None:
        """No branch has committed yet, so the operator cannot see that the client was told `committed`."""
        self.start_gateways("--set=finished_bound=100ms")
        backup, sale = self.log.copy(), self.begin()
        self.stock.lock_out()
        self.assertEqual(sale.commit(), "committed")

        self.kill_gateways()
        self.stock.let_in()
        self.log.restore_files(backup)
        self.log_command("doubt", "--reason=restored")
        self.start_gateways()
        self.expect([sale], "unknown")
        self.one.pactum("quarantine", "release", "--all", "--reason=no branch has committed", "--yes")
        until("no branch is prepared", lambda: not self.orders.prepared() + self.stock.prepared())
        self.assertEqual(self.orders.rows() | self.stock.rows(), set())
        self.expect([sale], "forgotten")

    def restore[Backup](
        self, back_up: Callable[[], Backup], restore: Callable[[Backup], None], is_restarted: bool
    ) -> None:
        self.start()
        self.trade()
        self.ask_again()
        backup, saved = back_up(), len(self.sales)
        if is_restarted:
            self.restart_gateways()
        self.trade()
        self.ask_again()
        lost = self.sales[saved:]
        undecided = self.begin()
        not_asked = self.sell()
        half = self.sell_without_stock()
        newer = self.sales[saved:]

        self.kill_gateways()
        # Until `log doubt`, a relay would take a transaction without a record for finished.
        self.relay.stop()
        self.stock.let_in()
        restore(backup)
        self.log_command("doubt", "--reason=restored")
        self.start()
        self.expect([*lost, undecided, half], "unknown")
        self.ask_again("unknown", but=newer)
        for sale in (undecided, half):
            self.two.wait_says(sale.gid, "quarantine", "list", "--output=json")
        self.one.wait_fails("check")
        self.assertEqual(len(self.stock.prepared()), 2)

        self.two.pactum("tx", "overrule", half.gid, "--resource=stock", "--commit", "--reason=orders has it", "--yes")
        until("the branch has committed", lambda: half.number in self.stock.rows())
        self.expect([*lost, undecided], "unknown")
        self.expect([half], "unknown", "heuristic", "committed")

        self.one.pactum("quarantine", "release", "--all", "--reason=compared", "--yes")
        self.settle()
        self.expect([*lost, not_asked], "forgotten")
        self.expect([half], "forgotten", "heuristic", "committed")

        # Each gateway reports the heuristic outcome when it next asks about the branch, also after it was forgotten.
        for gateway in self.gateways:
            gateway.wait_without_quarantine("stock")
        self.one.forget(half.gid, "both have it")
        self.restart_gateways()
        self.expect([*lost, not_asked], "forgotten")
        self.expect([half], "forgotten", "committed")
        self.all_is_well("forgotten", but=newer)
        self.expect([undecided], "forgotten")


class AnotherLog(Stage):
    def test_an_empty_log_knows_no_outcome(self) -> None:
        self.start()
        self.trade()
        self.stop_gateways()
        self.urls["log"] = url(Server.empty("another"))
        self.start_gateways()
        self.expect(self.sales, "forgotten")

    def test_a_fork_does_not_know_what_the_original_has_decided_since(self) -> None:
        self.start()
        self.trade()
        copy, saved = self.log.copy(), len(self.sales)
        self.trade()
        self.restart_gateways()
        self.trade()
        self.stop_gateways()
        self.urls["log"] = url(copy.start())
        self.log_command("fork", "--reason=staging", "--yes")
        self.start_gateways()
        self.expect(self.sales[saved:], "forgotten")
        rows = self.orders.rows()
        for sale in self.sales[:saved]:
            self.expect([sale], "committed" if sale.number in rows else "aborted", "forgotten")

        self.stop_gateways()
        self.urls["log"] = url(self.log)
        self.start_gateways()
        self.all_is_well()

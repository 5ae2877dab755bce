"""The machine with the gateways and the log returns from a snapshot of its disk, and nobody tells Pactum (B21)."""

import contextlib
import random
import shutil
import signal
import time
from collections.abc import Callable

import psycopg
from kit import IS_FULL, Clients, is_empty, until

from .clients import Sale
from .stage import Stage, repetition

#: docs/databases/backup.md: a transaction that begins this soon after the copy is not protected.
WINDOW = 1


class PostgresLog(Stage):
    def take_copy(self) -> Callable[[], None]:
        """Copies the log's machine. Returns the function that brings the copy back."""
        copy = self.log.copy()
        return lambda: self.log.restore_files(copy)

    def lose_power(self) -> None:
        self.log.crash()
        self.log.start()

    def wait_for_page(self, sales: list[Sale]) -> None:
        for sale in sales:
            self.one.wait_says(sale.gid, "quarantine", "list", "--output=json")
        answer = self.one.attempt("check")
        self.assertEqual(answer.code, 2, answer.text)

    def half_is_kept(self, is_deployed: bool) -> None:
        self.start_one_gateway()
        self.sell()
        go_back = self.take_copy()
        if is_deployed:
            self.restart_gateways()
        time.sleep(WINDOW + 1)
        half = self.sell_without_stock()
        self.kill_gateways()
        go_back()
        self.stock.let_in()
        self.start_gateways()
        first = self.one.attempt("check")
        self.assertEqual(first.code, 2, f"the first check must not wait for a lease:\n{first.text}")
        self.wait_for_page([half])

        # The page and the branch outlast another restart.
        self.restart_gateways()
        self.wait_for_page([half])
        self.one.pactum("tx", "overrule", half.gid, "--resource=stock", "--commit", "--reason=orders has it", "--yes")
        until("the databases agree", lambda: self.stock.rows() == self.orders.rows())
        self.sell()

    def test_half_of_a_sale_is_kept(self) -> None:
        self.half_is_kept(is_deployed=False)

    def test_half_of_a_sale_is_kept_if_the_copy_lacks_its_coordinator(self) -> None:
        self.half_is_kept(is_deployed=True)

    def test_a_release_does_not_split_what_an_operator_has_begun_to_commit(self) -> None:
        self.start_one_gateway()
        go_back = self.take_copy()
        time.sleep(WINDOW + 1)
        sale = self.begin()
        self.stock.lock_out()
        self.assertEqual(sale.commit(), "committed")
        self.kill_gateways()
        go_back()
        self.stock.let_in()
        self.start_gateways()
        self.one.wait_says("log_history", "check")
        release = "quarantine", "release", "--all", "--reason=compared", "--yes"
        self.assertIn(f"roll back {sale.gid} at orders", self.one.pactum(*release[:3], "--dry-run"))

        self.one.pactum("tx", "overrule", sale.gid, "--resource=stock", "--commit", "--reason=it was sold", "--yes")
        refused = self.one.attempt(*release)
        self.assertEqual((refused.code, "--resource orders --commit" in refused.text), (6, True), refused.text)
        self.one.pactum("tx", "overrule", sale.gid, "--resource=orders", "--commit", "--reason=it was sold", "--yes")
        self.one.pactum(*release)
        self.assertEqual((self.orders.rows(), self.stock.rows()), ({sale.number}, {sale.number}))

    def test_a_crash_needs_no_operator(self) -> None:
        self.start_one_gateway()
        half = self.sell_without_stock()
        self.stock.let_in()
        undecided = self.begin()
        self.kill_gateways()
        self.lose_power()
        self.start_gateways()
        until("no branch is prepared", self.stock.prepared, is_empty)
        self.assertEqual((self.orders.rows(), self.stock.rows()), ({half.number}, {half.number}))
        self.expect([undecided], "aborted")
        self.assertNotIn("quarantined", self.one.attempt("check").text)
        self.assertNotIn("log_history", self.one.attempt("check").text)

    @repetition
    def test_under_load_each_sale_is_whole_or_paged(self) -> None:
        chance = random.Random(122)
        self.orders.sql("ALTER DATABASE postgres SET pactum.commit_order = 'none'")
        self.start_gateways()
        paged = 0
        for _ in range(6 if IS_FULL else 1):
            signal.alarm(300)
            paged += self.go_back_under_load(chance)
        print(f"{len(self.sales)} sales, of which {paged} were paged and none was split")
        self.assertGreater(paged, 0)

    def go_back_under_load(self, chance: random.Random) -> int:
        """Returns the number of sales that were paged. Each is then settled as the manual says."""
        began: dict[Sale, float] = {}

        def sell() -> None:
            with contextlib.suppress(psycopg.Error):
                now, gateways = time.monotonic(), chance.sample(self.gateways, len(self.gateways))
                sale = Sale(next(self._numbers), gateways[0], gateways[-1])
                began[sale] = now
                # So several sales are prepared in `stock` whenever that is locked.
                time.sleep(chance.random() / 20)
                sale.commit()

        with Clients(*[sell] * 6, pause=0.01) as clients:
            clients.wait_for_more(lambda: len(began), 20)
            go_back, copied = self.take_copy(), time.monotonic()
            if chance.random() < 0.5:
                self.restart_gateways()
            time.sleep(WINDOW + 0.5 + chance.random())
            clients.wait_for_more(lambda: len(began), 20)
            self.stock.lock_out()
            time.sleep(chance.random() / 5)
            self.kill_gateways()
        self.sales += began
        go_back()
        self.stock.let_in()
        halves = self.orders.rows() ^ self.stock.rows()
        self.start_gateways()

        def prepared() -> str:
            return " ".join(self.orders.prepared() + self.stock.prepared())

        late = [sale for sale, at in began.items() if at > copied + WINDOW]
        paged = [sale for sale in late if sale.gid.replace("-", "") in prepared()]
        self.assertLessEqual(halves & {sale.number for sale in late}, {sale.number for sale in paged})
        if paged:
            self.wait_for_page(paged)
        for sale in paged:
            for name, server in ("orders", self.orders), ("stock", self.stock):
                is_committed = "committed" in sale.answers or sale.number in halves
                if is_committed and sale.number not in server.rows():
                    self.one.wait_passes(
                        "tx", "overrule", sale.gid, f"--resource={name}", "--commit", "--reason=compared", "--yes"
                    )
        self.one.attempt("quarantine", "release", "--all", "--reason=compared", "--yes")
        until("no branch is prepared", prepared, is_empty)
        orders, stock = self.orders.rows(), self.stock.rows()
        for sale in late:
            self.assertEqual(sale.number in orders, sale.number in stock, sale)
            self.assertNotIn("aborted" if sale.number in orders else "committed", sale.answers, sale)
        return len(paged)


class SqliteLog(PostgresLog):
    def setUp(self) -> None:
        super().setUp()
        self.disk = self.home / "disk"
        self.disk.mkdir()
        self.urls["log"] = f"sqlite://{self.disk}/log.db"
        self.gateways = [self.one]

    def take_copy(self) -> Callable[[], None]:
        self.one.process.send_signal(signal.SIGSTOP)
        copy = shutil.copytree(self.disk, self.home / f"copy-{time.monotonic()}")
        self.one.process.send_signal(signal.SIGCONT)

        def go_back() -> None:
            shutil.rmtree(self.disk)
            copy.rename(self.disk)

        return go_back

    def lose_power(self) -> None:
        """The killed gateway has had the only handle of the file."""

    def test_a_lost_file_pages(self) -> None:
        self.choose_timers({"coordinator::STUCK_AFTER": "2s"})
        self.start_one_gateway()
        self.sell_without_stock()
        self.kill_gateways()
        shutil.rmtree(self.disk)
        self.disk.mkdir()
        self.stock.let_in()
        self.start_gateways()
        self.one.wait_says("other_cluster:stock", "check")
        self.assertEqual((self.one.attempt("check").code, len(self.stock.prepared())), (2, 1))

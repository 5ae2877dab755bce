"""docs/databases/failover.md with synchronous standbys, and "If one is killed" in docs/gateway/gateways.md."""

from concurrent.futures import ThreadPoolExecutor

from .stage import Stage


class Failover(Stage):
    def test_questions_about_finished_transactions_change_nothing(self) -> None:
        standby = self.add_standby("stock")
        self.start()
        self.trade()
        self.stop_gateways()
        self.stock.crash()
        self.stock = standby
        standby.promote()
        self.start_gateways()
        self.one.wait_passes("check")

        self.ask_again()
        for gateway in self.gateways:
            gateway.pactum("check")

    def test_both_databases_fail_over(self) -> None:
        standbys = {name: self.add_standby(name) for name in ("stock", "orders")}
        self.start()
        for name, standby in standbys.items():
            self.trade()
            self.ask_again()
            under_way = [self.begin(gateway) for gateway in self.gateways]
            getattr(self, name).crash()
            setattr(self, name, standby)
            standby.promote()
            for sale in under_way:
                sale.commit()
            self.all_is_well()
            self.restart_gateways()
        self.all_is_well()

    def test_the_log_fails_over(self) -> None:
        standby = self.add_standby("log")
        self.start()
        self.trade()
        self.ask_again()
        during, after = self.begin(), self.begin()
        self.log.crash()
        with ThreadPoolExecutor() as threads:
            # This COMMIT waits for the log.
            answer = threads.submit(during.commit)
            standby.promote()
            answer.result()
        after.commit()
        self.all_is_well()
        self.restart_gateways()
        self.all_is_well()

    def test_the_gateways_die_with_the_primary_of_the_log(self) -> None:
        standby = self.add_standby("log")
        self.start()
        self.trade()
        undecided = self.begin()
        self.kill_gateways()
        self.log.crash()
        standby.promote()
        self.start_gateways()
        self.expect([undecided], "unknown")
        self.ask_again("unknown")
        self.one.wait_says(undecided.gid, "quarantine", "list", "--output=json")

        self.one.pactum("quarantine", "release", "--all", "--reason=no decision was lost", "--yes")
        self.all_is_well("forgotten")

    def test_a_kill_aborts_what_was_undecided(self) -> None:
        self.start()
        self.trade()
        undecided = self.begin(self.one)
        self.begin(self.one).lose_answer()
        self.one.kill()
        self.assertEqual(undecided.commit(), "lost")
        self.gateways = [self.two]
        self.expect([undecided], "aborted")
        self.settle()
        self.ask_again()

        self.one.start(*self.options())
        self.gateways = [self.one, self.two]
        self.all_is_well()

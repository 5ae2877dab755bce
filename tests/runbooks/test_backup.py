"""The sections "Dump and restore everything" and "Restore everything to one time" of docs/databases/backup.md."""

import re
import shutil
import signal
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from unittest import mock

from kit import ENVIRONMENT, IS_FULL, PASSWORD, Answer, attempt, binaries, cleanup, start, until
from kit.programs import PACTUM, database_options, pactum, try_pactum
from kit.sql import value

from .clients import Sale
from .load import AMOUNTS, Transfers, check_amounts
from .programs import Gateway
from .servers import Server, connect, url
from .stage import ASK_AGAIN, Stage, repetition


class Backups(Stage):
    def setUp(self) -> None:
        super().setUp()
        self.transfers = Transfers(self.orders, self.stock, self.gateways)

    def refused(self, answer: Answer, *words: str) -> None:
        self.assertNotEqual(answer.code, 0, answer.text)
        self.assertNotIn(PASSWORD, answer.text)
        for word in words:
            self.assertIn(word, answer.text)

    def check_receipts(self, *if_restored: str) -> None:
        """All transfers have committed in the original. Asks for those around the moment of the backup."""
        rows = set(self.orders.sql(AMOUNTS))
        lost = self.transfers.committed() - rows
        self.assertTrue(rows and lost)
        each_side = 20 if IS_FULL else 5
        for gateway in self.gateways:
            with gateway.connect("orders") as connection:
                for amount in sorted(rows)[-each_side:] + sorted(lost)[:each_side]:
                    ask = partial(value, connection, "SELECT pactum.outcome(%s)", self.transfers.receipts[amount])
                    answer = until("there is an outcome", ask, lambda answer: answer not in ASK_AGAIN)
                    self.assertIn(answer, if_restored if amount in rows else ["forgotten"], f"transfer {amount}")


class Dumps(Backups):
    """`targets` are the empty servers. `pg_dump` and `pg_restore` are scripts that note their arguments in `calls`."""

    def setUp(self) -> None:
        super().setUp()
        self.targets = {name: Server.empty(f"new-{name}") for name in ("orders", "stock")}
        self.targets["log"] = self.targets["orders"]
        self.folder, self.calls = self.home / "backup", self.home / "calls"
        cleanup.enter_context(mock.patch.dict(ENVIRONMENT, PATH=f"{self.home}:{ENVIRONMENT['PATH']}"))
        self.wrap("pg_dump")
        self.wrap("pg_restore")

    def wrap(self, program: str, before: str = ":", after: str = ":") -> None:
        real, script = f'"{binaries()}/{program}" "$@"', self.home / program
        lines = ["#!/bin/sh -e", f'echo {program} "$@" >> "{self.calls}"', f'[ "$1" != --version ] || exec {real}']
        script.write_text("\n".join([*lines, before, real, after]))
        script.chmod(0o755)

    def dump(self, folder: Path) -> list[str]:
        return ["backup", "dump", f"--to={folder}", *self.options()]

    def restore(self, folder: Path, purpose: str = "copy", targets: Mapping[str, Server] | None = None) -> list[str]:
        urls = {name: url(server) for name, server in (targets or self.targets).items()}
        return ["backup", "restore", f"--from={folder}", f"--as={purpose}", *database_options(urls)]


class RestoredDumps(Dumps):
    @repetition
    def test_each_dump_under_load_has_the_right_sum(self) -> None:
        self.start_gateways()
        earlier = {}
        with self.transfers.running():
            for number in range(20):
                folder = self.home / f"backup-{number}"
                earlier[folder] = self.transfers.committed()
                pactum(*self.dump(folder))

        orders, stock = self.targets["orders"], self.targets["stock"]
        for folder, amounts in earlier.items():
            pactum(*self.restore(folder))
            check_amounts(orders.sql(AMOUNTS), stock.sql(AMOUNTS), amounts)
            orders.clear()
            stock.clear()

    def test_a_replacement_of_a_log_in_the_database_of_a_participant(self) -> None:
        self.urls["log"], self.targets["log"] = self.urls["orders"], self.log
        later = self.dump_amid_sales()
        self.kill_gateways()
        self.orders.crash()
        self.stock.crash()

        self.start_restored("replacement")
        self.check_receipts("committed")
        self.expect(later, "forgotten")
        self.all_is_well("forgotten")

    def test_a_copy_beside_the_original(self) -> None:
        later = self.dump_amid_sales()
        undecided = self.begin()
        self.sales.remove(undecided)
        gateways, servers, old = self.gateways, (self.orders, self.stock), list(self.sales)

        self.gateways = [Gateway(self.home / "three.log"), Gateway(self.home / "four.log")]
        self.start_restored("copy")
        with self.subTest("the copy does not know what the original has decided since"):
            self.check_receipts("committed", "forgotten")
            self.expect([*later, undecided], "forgotten")
        for sale in old:
            self.expect([sale], sale.answers[0], "forgotten")
        self.all_is_well(but=old)

        self.gateways = gateways
        self.assertEqual(undecided.commit(), "committed")
        self.expect([*later, undecided], "committed")
        for server in servers:
            self.assertIn(undecided.number, server.rows())
        for gateway in gateways:
            self.assertFalse("two databases" in gateway.printed(), "the copy has attached to the original")
            gateway.wait_passes("check")

    def dump_amid_sales(self) -> list[Sale]:
        """No relay runs, so the messages wait. Returns the sales that commit after the dump."""
        self.start_gateways()
        self.sell()
        self.sell()
        self.begin().abort()
        undecided = self.begin()
        with self.transfers.running():
            self.earlier = self.transfers.committed()
            pactum(*self.dump(self.folder))
        self.assertEqual(undecided.commit(), "committed")
        later = [undecided, self.sell()]
        self.sales = [sale for sale in self.sales if sale not in later]
        return later

    def start_restored(self, purpose: str) -> None:
        pactum(*self.restore(self.folder, purpose))
        calls = self.calls.read_text()
        self.assertEqual({line.split()[0] for line in calls.splitlines()}, {"pg_dump", "pg_restore"})
        self.assertNotIn(PASSWORD, calls + (self.folder / "manifest.json").read_text())
        self.orders, self.stock = self.targets["orders"], self.targets["stock"]
        self.urls = {name: url(server) for name, server in self.targets.items()}
        self.start()
        self.settle()
        self.assertEqual(len(self.receiver.accepted), 2)
        check_amounts(self.orders.sql(AMOUNTS), self.stock.sql(AMOUNTS), self.earlier)


class RefusedDumps(Dumps):
    def setUp(self) -> None:
        super().setUp()
        self.start_one_gateway()
        self.sell()

    def test_a_dump_that_has_not_ended_well(self) -> None:
        for number in (signal.SIGINT, signal.SIGKILL):
            with self.subTest(number.name):
                folder, written = self.home / number.name, self.home / f"written-{number.name}"
                # The script ends with its parent.
                self.wrap("pg_dump", after=f'touch "{written}"; while kill -0 $PPID; do sleep 0.1; done')
                dump = start([PACTUM, *self.dump(folder)], self.home / "dump.log")
                until("pg_dump has written a file", written.exists)
                dump.process.send_signal(number)
                self.assertNotEqual(dump.wait(), 0)
                self.is_no_backup(folder, "manifest.json")
                self.sell()

        self.wrap("pg_dump", after="echo the disk is full >&2; exit 1")
        self.refused(try_pactum(*self.dump(self.folder)), "the disk is full")
        self.is_no_backup(self.folder, "manifest.json")

    def test_a_truncate_between_the_snapshot_and_pg_dump(self) -> None:
        self.wrap("pg_dump", before=f'"{binaries()}/psql" -Xq -c "TRUNCATE sales" {self.urls["stock"]}')
        self.refused(try_pactum(*self.dump(self.folder)), "stock", "sales")
        self.assertEqual(self.stock.rows(), set())
        self.is_no_backup(self.folder, "manifest.json")

    def test_damaged_files_and_wrong_targets(self) -> None:
        pactum(*self.dump(self.folder))
        self.refused(try_pactum(*self.dump(self.folder)), "empty")
        other_dumps = ["orders.dump", "stock.dump"] if IS_FULL else []
        for name in (*other_dumps, "decision-log.dump", "manifest.json"):
            with self.subTest(name):
                file = shutil.copytree(self.folder, self.home / f"damaged-{name[:5]}") / name
                whole = file.read_bytes()
                for damaged in (whole[: len(whole) // 2], whole[:-1] + bytes([whole[-1] ^ 1])):
                    file.write_bytes(damaged)
                    self.is_no_backup(file.parent, name)
                file.unlink()
                self.is_no_backup(file.parent, name)

        without_stock = {name: server for name, server in self.targets.items() if name != "stock"}
        for targets, word in (
            (without_stock, "stock"),
            ({**without_stock, "stok": self.targets["stock"]}, "stock"),
            ({**self.targets, "stock": self.stock}, "empty"),
            ({**self.targets, "log": self.log}, "log"),
        ):
            self.refused(try_pactum(*self.restore(self.folder, targets=targets)), word)
            self.targets_are_empty()
        pactum(*self.restore(self.folder))

    def test_the_url_of_another_database(self) -> None:
        def notes(folder: Path, *options: str) -> str:
            answer = attempt([PACTUM, *self.dump(folder), *options], env=ENVIRONMENT)
            self.assertEqual(answer.code, 0, answer.text)
            return answer.text

        self.assertNotIn("warning", notes(self.home / "right"))
        self.urls["stock"] = url(self.targets["stock"])
        self.refused(try_pactum(*self.dump(self.folder)), "stock", "no table")
        self.is_no_backup(self.folder, "manifest.json")
        self.targets["stock"].sql("SET ROLE shop; CREATE TABLE other ()")
        self.refused(try_pactum(*self.dump(self.folder)), "stock ran on another server", "--except stock")
        self.assertIn("stock ran on another server", notes(self.folder, "--except", "stock"))

    def test_a_replacement_beside_its_original(self) -> None:
        pactum(*self.dump(self.folder))
        self.kill_gateways()
        self.stock.sql("CREATE DATABASE postgres2 OWNER shop")
        others = {name: server for name, server in self.targets.items() if name != "stock"}
        restore = [*self.restore(self.folder, "replacement", others), f"--database=stock={url(self.stock)}2"]
        self.refused(try_pactum(*restore), "still accepts connections")
        self.targets_are_empty()
        with connect(self.stock.port, "template1") as connection:
            connection.execute("ALTER DATABASE postgres ALLOW_CONNECTIONS false")
        pactum(*restore)

    def is_no_backup(self, folder: Path, word: str) -> None:
        self.refused(try_pactum(*self.restore(folder)), word)
        self.targets_are_empty()

    def targets_are_empty(self) -> None:
        for server in set(self.targets.values()):
            self.assertEqual(server.tables(), [])


class Points(Backups):
    def test_all_servers_go_back_to_a_point(self) -> None:
        servers = (self.orders, self.stock, self.log)
        for server in servers:
            server.archive_wal()
            server.sql("GRANT EXECUTE ON FUNCTION pg_create_restore_point, pg_switch_wal TO shop")
        self.start_gateways()
        backups = {server: server.copy("--wal-method=fetch") for server in servers}
        self.sell()
        undecided = self.begin()
        with self.transfers.running():
            pactum("backup", "point", "sunday", *self.options())
            earlier = self.transfers.committed()
            printed = pactum("backup", "point", "monday", *self.options())
            self.refused(try_pactum("backup", "point", "monday", *self.options()), "monday")
        self.assertEqual(undecided.commit(), "committed")
        self.sales.remove(undecided)
        self.assertRegex(self.one.pactum("audit", "list"), "monday.*done")

        self.stop_gateways()
        for server in servers:
            [file] = re.findall(rf":{server.port}\b.*\b([0-9A-F]{{24}})\b", printed)
            until(f"the archive has {file}", (server.archive / file).exists)
            server.recover(backups[server], "monday")
        self.assertTrue(self.stock.prepared())
        self.log_command("doubt", "--reason=back to monday")
        self.log_command("release", "--all", "--reason=back to monday")
        self.start()

        self.settle()
        check_amounts(self.orders.sql(AMOUNTS), self.stock.sql(AMOUNTS), earlier)
        self.check_receipts("committed")
        self.expect([undecided], "forgotten")
        self.all_is_well()
        self.refused(try_pactum("backup", "point", "monday", *self.options()), "monday")

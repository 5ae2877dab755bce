"""This version ends the transactions that a released gateway has left in flight. `in_flight.py` lists them."""

import json
import shutil
import signal
import unittest
from pathlib import Path

from kit import ROOT, Postgres, binaries, cleanup, give_to_server, is_empty, pactum, run, until
from kit.mysql import Mysql
from kit.postgres import psql, url

from .in_flight import PASSWORD, Sale, Shop

SAMPLES = ROOT / "tests/compat"


def unpack(archive: Path, home: Path) -> None:
    run(["tar", "-xJf", archive, "-C", home])
    for path in home.rglob("*"):
        give_to_server(path)


class ReleasedWork(unittest.TestCase):
    def test_the_work_of_0_6_0_ends_as_decided(self) -> None:
        self.finish(SAMPLES / "0.6.0/in-flight")

    def test_the_work_of_0_7_0_ends_as_decided(self) -> None:
        self.finish(SAMPLES / "0.7.0/in-flight")

    def test_a_backup_of_format_3_is_restored(self) -> None:
        self.addCleanup(cleanup.close)
        sample = SAMPLES / "0.7.0/in-flight"
        postgres, mariadb = Postgres.empty("restored"), Mysql("mariadb", "stock")
        postgres.psql("CREATE DATABASE log", "CREATE DATABASE orders", f"ALTER ROLE postgres PASSWORD '{PASSWORD}'")
        shop = Shop(postgres.port, mariadb.port)
        shop.backup("restore", f"--from={sample / 'backup'}", "--as=replacement")
        self.assertEqual(psql(shop.urls["orders"], "SELECT number FROM sales"), "1")
        self.assertEqual(mariadb.sql("stock", "SELECT group_concat(number) FROM sales"), "1")

        receipt = json.loads((sample / "receipts.json").read_text())[0]
        client = url(shop.start().port, database="orders", password=PASSWORD)
        self.assertEqual(psql(client, f"SELECT pactum.outcome('{receipt}')"), "committed")

    def finish(self, sample: Path) -> None:
        """The decided sale commits, and the undecided ones roll back."""
        if ") 15." not in run([binaries() / "postgres", "--version"]):
            print("skipped on this machine: the sample is a data folder of PostgreSQL 15", flush=True)
            return
        self.addCleanup(cleanup.close)
        postgres, mariadb = Postgres(), Mysql("mariadb")
        mariadb.end(signal.SIGTERM)
        shutil.rmtree(mariadb.home / "data")
        unpack(sample / "postgres.tar.xz", postgres.home)
        unpack(sample / "mariadb.tar.xz", mariadb.home)
        shop = Shop(postgres.start().port, mariadb.start().port)

        def sold() -> list[str]:
            orders = psql(shop.urls["orders"], "SELECT string_agg(number::text, ',' ORDER BY number) FROM sales")
            return [orders, mariadb.sql("stock", "SELECT group_concat(number ORDER BY number) FROM sales")]

        def prepared() -> list[str]:
            names = psql(shop.urls["orders"], "SELECT gid FROM pg_prepared_xacts").split()
            return names + mariadb.sql("stock", "XA RECOVER").split()

        self.assertEqual(sold(), ["1", "1"])
        # `sql` returns only the first of MariaDB's two branches.
        self.assertEqual(len(prepared()), 3)

        # The log has a new port, so it counts as a copy.
        pactum("log", "release", "--all", f"--log={shop.urls['log']}", "--reason=moved")
        shop.start()
        until("no branch is prepared", prepared, is_empty)
        self.assertEqual(sold(), ["1,4", "1,4"])

        receipts = json.loads((sample / "receipts.json").read_text())
        client = url(shop.port, database="orders", password=PASSWORD)
        outcomes = [psql(client, f"SELECT pactum.outcome('{receipt}')") for receipt in receipts]
        self.assertEqual([outcome == "committed" for outcome in outcomes], [True, False, False, True], outcomes)

        Sale(shop, 2).root.commit()
        self.assertEqual(sold(), ["1,2,4", "1,2,4"])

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

SAMPLE = ROOT / "tests/compat/0.6.0/in-flight"


def unpack(name: str, home: Path) -> None:
    run(["tar", "-xJf", SAMPLE / f"{name}.tar.xz", "-C", home])
    for path in home.rglob("*"):
        give_to_server(path)


class ReleasedWork(unittest.TestCase):
    def test_the_decided_sale_commits_and_the_undecided_ones_roll_back(self) -> None:
        if ") 15." not in run([binaries() / "postgres", "--version"]):
            print("skipped on this machine: the sample is a data folder of PostgreSQL 15", flush=True)
            return
        self.addCleanup(cleanup.close)
        postgres, mariadb = Postgres(), Mysql("mariadb")
        mariadb.end(signal.SIGTERM)
        shutil.rmtree(mariadb.home / "data")
        unpack("postgres", postgres.home)
        unpack("mariadb", mariadb.home)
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

        receipts = json.loads((SAMPLE / "receipts.json").read_text())
        client = url(shop.port, database="orders", password=PASSWORD)
        outcomes = [psql(client, f"SELECT pactum.outcome('{receipt}')") for receipt in receipts]
        self.assertEqual([outcome == "committed" for outcome in outcomes], [True, False, False, True], outcomes)

        Sale(shop, 2).root.commit()
        self.assertEqual(sold(), ["1,2,4", "1,2,4"])

"""Writes a sample for tests/compat: the data folders of PostgreSQL and MariaDB, after a gateway was killed at work.

The sample also has a backup, which was taken after the first sale.

PACTUM=path/of/a/release python -m runbooks.in_flight FOLDER

| Sale | When the gateway is killed |
|---|---|
| 1 | It has committed in both databases. |
| 2 | Its branch in MariaDB is prepared, and there is no decision. |
| 3 | Its branch in PostgreSQL is prepared, and there is no decision. |
| 4 | The log has the decision to commit, and both branches are still prepared. |
"""

import contextlib
import json
import os
import signal
import sys
import threading
from pathlib import Path

import psycopg
import pymysql
from kit import Gateway, Postgres, Proxy, binaries, database_options, free_port, pactum, run, until
from kit.mysql import Mysql, client
from kit.postgres import url
from kit.sql import open_connection, value

#: The password of the sample's logins.
PASSWORD = "secret"


class Shop(Gateway):
    """A gateway with its log and `orders` at one PostgreSQL server, and with `stock` at a MariaDB server."""

    def __init__(self, postgres_port: int, mariadb_port: int) -> None:
        super().__init__()
        self.stock_port = free_port()
        self.urls = {name: url(postgres_port, database=name, password=PASSWORD) for name in ("log", "orders")}
        self.urls["stock"] = f"mysql://me:{PASSWORD}@127.0.0.1:{mariadb_port}/stock?listen={self.stock_port}"
        self.arguments = database_options(self.urls)

    def backup(self, *arguments: str) -> None:
        """Runs `pactum backup` on the log and both databases."""
        path = f"{binaries()}:{client('mariadb').parent}:{os.environ['PATH']}"
        pactum("backup", *arguments, *database_options(self.urls), PATH=path)


class Branch:
    """A client's connection to `orders` or `stock`, with a branch that has written the number of a sale."""

    def __init__(self, shop: Shop, database: str, number: int, options: str) -> None:
        self._is_stock = database == "stock"
        if self._is_stock:
            login = pymysql.connect(
                host="127.0.0.1", port=shop.stock_port, user="me", password=PASSWORD, database=database
            )
            self._stock = login.cursor()
        else:
            self._orders = open_connection(url(shop.port, database="orders", password=PASSWORD))
            self._orders.execute("BEGIN")
        self.context = self.ask(f"SELECT pactum.enter('{options}')")
        self.ask(f"INSERT INTO sales VALUES ({number}) RETURNING number")

    def ask(self, query: str) -> str:
        if not self._is_stock:
            return str(value(self._orders, query))
        self._stock.execute(query)
        return str(self._stock.fetchall()[0][0])

    def commit(self) -> None:
        if self._is_stock:
            self.ask("SELECT pactum.commit()")
        else:
            self._orders.execute("COMMIT")


class Sale:
    """A transaction whose joined branch is prepared. The commit of its `root` decides it."""

    def __init__(self, shop: Shop, number: int, root: str = "orders", joined: str = "stock") -> None:
        self.root = Branch(shop, root, number, "name=sale&timeout_ms=600000")
        self._joined = Branch(shop, joined, number, f"context={self.root.context}")
        branches = self._joined.ask("SELECT pactum.finish('')")
        self._joined.commit()
        self.receipt = self.root.ask(f"SELECT pactum.finish('{branches}')")


def write(folder: Path) -> None:
    folder.mkdir()
    postgres, mariadb = Postgres.empty("in-flight"), Mysql("mariadb", "stock")
    postgres.psql("CREATE DATABASE log", "CREATE DATABASE orders")
    postgres.psql("CREATE TABLE sales (number int PRIMARY KEY)", database="orders")
    mariadb.sql("stock", "CREATE TABLE sales (number int PRIMARY KEY)")
    postgres.psql(f"ALTER ROLE postgres PASSWORD '{PASSWORD}'")

    has_decided = threading.Event()

    def hold_commits(_database: str, piece: bytes) -> None:
        if b"COMMIT PREPARED" in piece or b"XA COMMIT" in piece:
            has_decided.set()
            threading.Event().wait()

    def commit_last() -> None:
        with contextlib.suppress(psycopg.OperationalError):
            sales[-1].root.commit()

    with Proxy(postgres.port) as to_postgres, Proxy(mariadb.port) as to_mariadb:
        shop = Shop(to_postgres.port, to_mariadb.port).start()
        sales = [Sale(shop, 1)]
        sales[0].root.commit()
        shop.backup("dump", f"--to={folder / 'backup'}")
        sales += [Sale(shop, 2), Sale(shop, 3, root="stock", joined="orders"), Sale(shop, 4)]
        to_postgres.before_request = to_mariadb.before_request = hold_commits
        threading.Thread(target=commit_last, daemon=True).start()
        until("the last sale is decided", has_decided.is_set)
        shop.kill()
    postgres.stop()
    mariadb.end(signal.SIGTERM)

    (folder / "receipts.json").write_text(json.dumps([sale.receipt for sale in sales], indent=2) + "\n")
    for name, home in ("postgres", postgres.home), ("mariadb", mariadb.home):
        anonymous = "--owner=0", "--group=0", "--numeric-owner", "--exclude=postmaster.opts"
        run(["tar", "--use-compress-program=xz -9", "-cf", folder / f"{name}.tar.xz", *anonymous, "-C", home, "data"])


if __name__ == "__main__":
    write(Path(sys.argv[1]))

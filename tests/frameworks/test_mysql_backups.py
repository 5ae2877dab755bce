"""Tests that the dumps and replicas of MySQL or MariaDB stay right beside sales. These run only with --mysql.

A sale inserts its number into `notes` of both databases, and counts itself in `locks` of `stock`. So a copy is right if
these three agree. With PACTUM_SCALE=full, the gauntlet has more rounds.
"""

import itertools
import os
import random
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress

import psycopg
import pymysql
import pytest
from kit import Gateway, free_port, pactum, run, temporary_directory, try_pactum, until
from kit.mysql import Mysql, client
from kit.sql import open_connection, value
from mysql_stage import SETTINGS, Connection, MysqlStage, Service

pytestmark = [pytest.mark.mysql, pytest.mark.postgres("orders")]

ROUNDS = 20 if os.environ.get("PACTUM_SCALE") == "full" else 2
BINARY_LOG = {"log_bin": "binlog", "binlog_format": "ROW", "sync_binlog": 1, "log_bin_trust_function_creators": "ON"}

OBJECTS = [
    "CREATE TABLE carts (id int PRIMARY KEY, shopper int, KEY (shopper))",
    "CREATE TABLE texts (id int PRIMARY KEY, text text, bytes blob)",
    "INSERT INTO texts VALUES (1, 'it''s \U0001f4a1', x'00ff0d0a')",
    "CREATE VIEW sold AS SELECT count(*) AS n FROM notes",
    "CREATE TRIGGER counted AFTER INSERT ON notes FOR EACH ROW UPDATE locks SET n = n + 1",
    "ALTER TABLE locks ADD id int PRIMARY KEY DEFAULT 1",
    "ALTER TABLE notes ADD PRIMARY KEY (id)",
]
names = (f"copy{number}" for number in itertools.count())


@pytest.fixture(scope="module")
def shop(request):
    """A stage of its own, whose server has a binary log."""
    kind = request.config.option.mysql
    stage = MysqlStage(False, kind, ["stock"], server_id=7, **BINARY_LOG)
    stage.mysql.sql("stock", *OBJECTS)
    stage.numbers = itertools.count(1)
    sell(stage)
    yield stage
    for port in list(stage.gateways):
        stage.stop_gateway(port)
    stage.mysql.stop()


def sell(shop, is_kept=True):
    number, port = next(shop.numbers), random.choice(list(shop.gateways))
    with (
        closing(psycopg.connect(shop.url("orders", port))) as root,
        closing(Service(shop.mysql_ports_at[port]["stock"], "stock")) as stock,
    ):
        context = value(root, "SELECT pactum.begin()")
        root.execute("INSERT INTO notes (n) VALUES (%s)", [number])
        branch = value(stock, "SELECT pactum.join(%s)", context)
        stock.execute("DELETE FROM carts WHERE shopper = %s", [number % 5])
        stock.execute("INSERT INTO carts VALUES (%s, %s)", [number, number % 5])
        stock.execute("INSERT INTO notes (n) VALUES (%s)", [number])
        stock.commit()
        root.execute("SELECT pactum.include(%s)", [branch])
        if is_kept:
            root.commit()


@contextmanager
def sales(shop):
    is_over = threading.Event()

    def keep_selling(_):
        while not is_over.is_set():
            with suppress(psycopg.Error, pymysql.Error):
                sell(shop, is_kept=random.random() < 0.9)

    with ThreadPoolExecutor(3) as threads:
        results = threads.map(keep_selling, range(3))
        try:
            yield
        finally:
            is_over.set()
        list(results)


def backup(shop, *arguments, orders="orders", log="log", stock="stock", first="", how=pactum):
    stock = stock if "://" in stock else shop.mysql.url(stock)
    places = f"--log={shop.url(log)}", f"--database=orders={shop.url(orders)}", f"--database=stock={stock}"
    programs = f"{first}{client(shop.mysql.kind).parent}:{os.environ['PATH']}"
    return how("backup", *arguments, *places, PATH=programs)


def new_databases(shop):
    name = next(names)
    shop.server.psql(f"CREATE DATABASE {name} OWNER me")
    shop.mysql.sql("stock", "SET sql_log_bin = 0", f"CREATE DATABASE {name}")
    return {"orders": name, "log": name, "stock": name}


def sales_in(server, database):
    with closing(Connection(server.port, database)) as stock:
        numbers = [n for (n,) in stock.execute("SELECT n FROM notes ORDER BY n")]
        assert value(stock, "SELECT n FROM locks") == value(stock, "SELECT n FROM sold") == len(numbers)
        return numbers


def orders_in(shop, database):
    with closing(open_connection(shop.url(database))) as orders:
        return [n for (n,) in orders.execute("SELECT n FROM notes ORDER BY n")]


def copy_with_default_options(shop, to, database):
    """Dumps `stock` as a DBA does without Pactum."""

    def command(server, *name):
        return [client(server.kind, *name), "--no-defaults", "-h127.0.0.1", f"-P{server.port}", "-ume", "-psecret"]

    to.sql("mysql", f"CREATE DATABASE {database}")
    run(
        [
            *command(shop.mysql, "dump"),
            "--hex-blob",
            f"--result-file={(file := temporary_directory() / 'sql')}",
            "stock",
        ]
    )
    run([*command(to), "--default-character-set=utf8mb4", database], input=file.read_text())


def follow(shop, replica):
    copy_with_default_options(shop, replica, "stock")
    is_mariadb = replica.kind == "mariadb"
    file, position, *_ = (
        shop.direct["stock"].execute(f"SHOW {'MASTER' if is_mariadb else 'BINARY LOG'} STATUS").fetchone()
    )
    source = "MASTER_HOST = '127.0.0.1', MASTER_USER = 'me', MASTER_PASSWORD = 'secret', "
    source += f"MASTER_PORT = {shop.mysql.port}, MASTER_LOG_FILE = '{file}', MASTER_LOG_POS = {position}"
    source += "" if is_mariadb else ", GET_MASTER_PUBLIC_KEY = 1"
    change = f"MASTER TO {source}" if is_mariadb else f"REPLICATION SOURCE TO {source.replace('MASTER', 'SOURCE')}"
    replica.sql("stock", f"CHANGE {change}", "START REPLICA")


def test_a_replica_and_all_dumps_stay_right_while_gateways_are_killed(shop):
    kind = shop.mysql.kind
    with Mysql(kind, server_id=8, **SETTINGS[kind]) as replica, Mysql(kind) as elsewhere:
        follow(shop, replica)
        folders, sizes = [temporary_directory() / "backup" for _ in range(ROUNDS)], set()
        with sales(shop):
            for folder in folders:
                sold = len(orders_in(shop, "orders"))
                until("more is sold", lambda sold=sold: len(orders_in(shop, "orders")) > sold + 5)
                backup(shop, "dump", f"--to={folder}")
                copy_with_default_options(shop, elsewhere, name := next(names))
                sales_in(elsewhere, name)
                shop.stop_gateway(next(iter(shop.gateways)), signal.SIGKILL)
                shop.restore()

        until("no branch is left", lambda: not shop.direct["stock"].execute("XA RECOVER").fetchall())
        sold = sales_in(shop.mysql, "stock")
        until("both databases agree", lambda: orders_in(shop, "orders") == sold)
        until("the replica has all", lambda: replica.sql("stock", "SELECT n FROM sold") == str(len(sold)))
        assert sales_in(replica, "stock") == sold
        gateway = next(iter(shop.gateways.values()))
        until("the table is named", lambda: "a table without a key: conflicts" in gateway.attempt("status").text)

        for folder in folders:
            assert "is complete" in pactum("backup", "verify", f"--from={folder}")
            copy = new_databases(shop)
            elsewhere.sql("mysql", f"CREATE DATABASE {copy['stock']}")
            backup(shop, "restore", f"--from={folder}", "--as=copy", **copy | {"stock": elsewhere.url(copy["stock"])})
            assert (restored := sales_in(elsewhere, copy["stock"])) == orders_in(shop, copy["orders"])
            sizes.add(len(restored))
        assert len(sizes) == ROUNDS


def test_a_restored_system_sells_again_and_has_all_objects(shop):
    folder, copy = temporary_directory() / "backup", new_databases(shop)
    backup(shop, "dump", f"--to={folder}")
    restore = "restore", f"--from={folder}"
    assert "original database stock" in backup(shop, *restore, "--as=replacement", **copy, how=try_pactum).text
    assert "is not empty" in backup(shop, *restore, "--as=copy", **copy | {"stock": "stock"}, how=try_pactum).text
    assert "has not loaded" in backup(shop, "settle", f"--from={folder}", "--as=copy", **copy, how=try_pactum).text
    other_kind = copy | {"stock": shop.url("third")}
    assert "another kind" in backup(shop, *restore, "--as=copy", **other_kind, how=try_pactum).text

    backup(shop, *restore, "--as=copy", **copy)
    name = copy["stock"]
    assert shop.mysql.sql(name, "SELECT CONCAT(text, HEX(bytes)) FROM texts") == "it's \U0001f4a100FF0D0A"
    before = sales_in(shop.mysql, name)
    options = f"--log={shop.url(name)}", f"--database=orders={shop.url(name)}"
    with Gateway().start(
        *options, f"--database=stock={shop.mysql.url(name)}?listen={(port := free_port())}"
    ) as gateway:
        with Service(port, name) as stock:
            stock.execute("SELECT pactum.enter('')")
            stock.execute("INSERT INTO notes (n) VALUES (1000000 + must(true))")
        gateway.pactum("check")
    assert sales_in(shop.mysql, name) == [*before, 1000000]

    sell(shop)
    assert "in another database" in backup(shop, "dump", f"--to={folder}2", stock=name, how=try_pactum).text


def test_a_database_that_is_loaded_in_part_is_refused(shop):
    folder, copy = temporary_directory() / "backup", new_databases(shop)
    backup(shop, "dump", f"--to={folder}")
    # This login may not give the trigger its definer.
    shop.mysql.sql("stock", "CREATE USER weak IDENTIFIED BY 's\"e#c\\\\'", f"GRANT ALL ON {copy['stock']}.* TO weak")
    weak = shop.mysql.url(copy["stock"]).replace("me:secret", "weak:s%22e%23c%5C")
    answer = backup(shop, "restore", f"--from={folder}", "--as=copy", **copy | {"stock": weak}, how=try_pactum)
    assert answer.code and "1227" in answer.text

    assert backup(shop, "settle", f"--from={folder}", "--as=copy", **copy, how=try_pactum).code
    database = f"--database=stock={shop.mysql.url(copy['stock'])}?listen=0"
    free_ports = ["--listen=127.0.0.1:0", "--admin-listen=127.0.0.1:0"]
    assert "unfinished" in try_pactum("gateway", *free_ports, f"--log={shop.url('log')}", database).text


def test_a_dump_that_would_be_wrong_is_refused(shop):
    to, empty = f"--to={temporary_directory() / 'backup'}", new_databases(shop)["stock"]
    assert "in another database" in backup(shop, "dump", to, stock=empty, how=try_pactum).text

    right = "PROCESS" if shop.mysql.kind == "mariadb" else "XA_RECOVER_ADMIN"
    grants = "GRANT SELECT, SHOW VIEW, EVENT, EXECUTE ON `st%`.* TO reader", f"GRANT {right} ON *.* TO reader"
    shop.mysql.sql("stock", "CREATE USER reader IDENTIFIED BY 'secret'", *grants)
    reader = shop.mysql.url("stock").replace("me:", "reader:")
    assert "GRANT TRIGGER ON stock.*" in backup(shop, "dump", to, stock=reader, how=try_pactum).text


def test_a_migration_during_the_dump_repeats_it(shop):
    home, real = temporary_directory(), client(shop.mysql.kind, "dump")
    alter = f"{client(shop.mysql.kind)} --no-defaults -h127.0.0.1 -P{shop.mysql.port} -ume -psecret stock 2>/dev/null"
    alter += " -e 'ALTER TABLE texts ADD later int'"
    (script := home / real.name).write_text(f'#!/bin/sh\n{real} "$@"\nif mkdir {home}/once 2>&-; then {alter}; fi\n')
    script.chmod(0o755)
    backup(shop, "dump", f"--to={home}/backup", first=f"{home}:")
    assert "`later`" in (home / "backup/stock.dump").read_text()

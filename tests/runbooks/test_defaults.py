"""What a gateway does with no further settings: who may act, which values it shows, and which pages it keeps."""

import contextlib
import os
import shutil
import tarfile
import unittest
import urllib.parse
from typing import Any

import psycopg
import pymysql
from kit import ENVIRONMENT, PACTUM, attempt, cleanup, free_port, temporary_directory, until
from kit.mysql import Mysql
from kit.sql import value

from .servers import escape
from .stage import Stage

CARD = "4111111111111111"
TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


class Access(Stage):
    def test_a_visitor_reads_and_only_the_link_logs_in(self) -> None:
        self.start_one_gateway()
        sale = self.begin()
        for path in "/health/ready", "/metrics", f"/transactions/{sale.gid}":
            self.assertEqual(self.one.get(path, self.one.admin).status, 200)
        plan = self.one.get(f"/act?do=resolve&gid={sale.gid}", self.one.admin).text
        self.assertIn("Log in</a> to carry this out", plan)
        self.assertNotIn('name="reason"', plan)

        link = urllib.parse.urlsplit(self.one.pactum("console").split()[0])
        token = urllib.parse.parse_qs(link.query)["token"][0]
        self.assertNotIn(token, self.one.printed())

    @unittest.skipUnless(os.geteuid() == 0, "only root can run a command as another user")
    def test_another_user_cannot_split_a_commit(self) -> None:
        self.start_one_gateway()
        sale = self.sell_without_stock()
        (folder := temporary_directory()).chmod(0o755)
        command = [shutil.copy(shutil.which(PACTUM) or PACTUM, folder), f"--server=http://127.0.0.1:{self.one.admin}"]
        self.stock.let_in()
        undecided = self.begin()
        nobody: dict[str, Any] = {"user": 65534, "group": 65534, "env": ENVIRONMENT, "cwd": "/"}

        for act in ["resolve", undecided.gid], ["overrule", undecided.gid, "--resource=stock", "--rollback"]:
            answer = attempt([*command, "tx", *act, "--reason=x", "--yes"], **nobody)
            self.assertEqual(answer.code, 7, answer.text)
        self.assertEqual(attempt([*command, "status"], **nobody).code, 0)
        self.assertEqual(undecided.commit(), "committed")
        until("both are whole", lambda: self.stock.rows() == {sale.number, undecided.number})


class Values(Stage):
    def test_no_value_of_a_failed_statement_leaves_the_gateway(self) -> None:
        self.choose_timers({"coordinator::FAILURES_SPAN": "1s"})
        self.stock.sql(
            "SET ROLE shop; CREATE TABLE cards (number text UNIQUE DEFERRABLE INITIALLY DEFERRED);"
            "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE '%', NEW.number; END$$;"
            "CREATE TABLE checked (number text); CREATE CONSTRAINT TRIGGER refuse AFTER INSERT ON checked"
            " DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION refuse()"
        )
        self.start_one_gateway()
        orders, stock = self.one.connect("orders"), self.one.connect("stock")

        def fail_in_each_way() -> str:
            for statement in (
                f"SELECT '{CARD}'::int",
                f"INSERT INTO cards VALUES ('{CARD}'), ('{CARD}')",
                f"INSERT INTO checked VALUES ('{CARD}')",
            ):
                with self.assertRaises(psycopg.Error) as caught, orders.transaction():
                    context = value(orders, "SELECT pactum.begin()")
                    with stock.transaction():
                        value(stock, "SELECT pactum.join(%s)", context)
                        stock.execute(statement.encode())
                self.assertIn(CARD, str(caught.exception), "the application itself gets the whole error")
            return self.one.attempt("status").text

        status = until("the failures are listed", fail_in_each_way, lambda text: "transactions_failing" in text)
        self.assertRegex(status, "22003|23505|P0001")
        bundle = self.home / "bundle.tar.gz"
        self.one.pactum("debug", "bundle", f"--file={bundle}")
        with tarfile.open(bundle) as archive:
            files = [archive.extractfile(member) for member in archive]
            shown = {"bundle": b"".join(file.read() for file in files if file).decode()}
        shown["status"] = status + self.one.attempt("--output=json", "status").text
        shown["list"] = self.one.pactum("--output=json", "tx", "list", "--all")
        shown["console"] = self.one.get("/", self.one.admin).text
        shown["log"] = "".join(self.log.sql("SELECT notes::text FROM pactum.notes AS notes"))
        self.assertEqual([place for place, text in shown.items() if CARD in text], [])

    def test_a_message_carries_the_trace_of_its_transaction(self) -> None:
        self.start_one_gateway()
        orders, stock = self.one.connect("orders"), self.one.connect("stock")
        publish = "SELECT pactum_participant.publish('parcels', %s, 'x'::text, NULL, %s)"
        with stock.transaction():
            context = value(stock, f"SELECT pactum.begin() /*traceparent='{TRACE}'*/")
            with orders.transaction():
                joined = value(orders, f"SELECT pactum.join(%s) /*traceparent='{TRACE}'*/", context)
                orders.execute(publish, ["joined", None])
                orders.execute(publish, ["own", '{"TraceParent": "mine"}'])
            value(stock, "SELECT pactum.include(%s)", joined)
        for topic, comment in ("root", f"/*traceparent='{TRACE}'*/"), ("untraced", ""):
            with orders.transaction():
                value(orders, f"SELECT pactum.begin() {comment}")
                orders.execute(publish, [topic, None])

        query = "SELECT jsonb_object_agg(topic, headers) FROM pactum_participant.outbox"
        [headers] = until("all have committed", lambda: self.orders.sql(query), lambda found: len(found[0]) == 4)
        traced = {"traceparent": TRACE}
        self.assertEqual(headers, {"joined": traced, "root": traced, "own": {"TraceParent": "mine"}, "untraced": None})


class Pages(Stage):
    def test_a_page_about_rows_outlasts_a_power_failure_until_it_is_dismissed(self) -> None:
        def lose_power() -> None:
            self.kill_gateways()
            self.log.crash()
            self.log.start()
            self.start_gateways()

        self.start_one_gateway()
        client = self.one.connect("orders")
        for statement in "BEGIN", "SELECT pactum.begin()", "INSERT INTO sales VALUES (0)":
            client.execute(statement)
        self.assertRaises(psycopg.Error, escape, client)
        until("the log has it", lambda: self.log.sql("SELECT 1 FROM pactum.audit WHERE act = 'notice'"))
        lose_power()
        answer = self.one.attempt("check")
        self.assertEqual((answer.code, "rows_suspect:orders" in answer.text), (2, True), answer.text)

        self.one.wait_passes("problem", "dismiss", "rows_suspect:orders", "--reason=compared", "--yes")
        lose_power()
        self.assertNotIn("rows_suspect", self.one.attempt("check").text)

    def test_sales_that_a_lagging_standby_lacks_page_after_a_restart(self) -> None:
        standby = self.add_standby("stock", is_synchronous=False)
        self.start_one_gateway()
        self.sell()
        standby.catch_up_with(self.stock)
        standby.stop()
        lost = [self.sell() for _ in range(5)]
        until("they have finished", lambda: not self.stock.prepared() + self.orders.prepared())
        self.stop_gateways()
        self.stock.crash()
        standby.start().promote()
        self.start_gateways()

        self.one.wait_says("heuristic:stock", "check")
        self.assertEqual(self.one.attempt("check").code, 2)
        self.one.wait_says(lost[-1].gid, "heuristic", "list", "--output=json")

    def test_the_first_check_sees_a_read_only_database(self) -> None:
        self.start_one_gateway()
        self.stock.configure("default_transaction_read_only", "on")
        first = self.one.attempt("check")
        self.assertEqual(first.code, 2, first.text)

    def test_pages_that_read_do_not_hide_that_all_sales_fail_in_mariadb(self) -> None:
        self.choose_timers({"coordinator::FAILURES_SPAN": "1s"})
        server = Mysql("mariadb", "stock")
        server.sql("stock", "CREATE TABLE sales (number int)")
        port = free_port()
        self.urls["stock"] = f"{server.url('stock')}?listen={port}"
        self.start_one_gateway()
        login: dict[str, Any] = {"user": "me", "password": "secret", "database": "stock", "autocommit": True}
        cursor = cleanup.enter_context(pymysql.connect(host="127.0.0.1", port=port, **login)).cursor()

        def run(*statements: str) -> str:
            for statement in statements:
                cursor.execute("SELECT pactum.enter()")
                with contextlib.suppress(pymysql.ProgrammingError):
                    cursor.execute(statement)
                    cursor.execute("SELECT pactum.finish()")
                    cursor.execute("SELECT pactum.commit()")
                cursor.execute("SELECT pactum.roll_back()")
            return self.one.attempt("check").text

        read, sale, broken = "SELECT * FROM sales", "INSERT INTO sales VALUES (1)", "INSERT INTO sails VALUES (1)"
        until("it is listed", lambda: run(broken, read), lambda text: "transactions_failing:stock" in text)
        until("a sale ends it", lambda: run(sale), lambda text: "transactions_failing" not in text)

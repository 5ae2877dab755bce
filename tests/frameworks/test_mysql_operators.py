"""Tests that operators see and finish a gateway's branches in MySQL or MariaDB. These run only with --mysql."""

import json
import signal
from contextlib import closing, suppress

import psycopg
import pymysql
import pytest
from kit import Gateway, free_port, pactum, temporary_directory, try_pactum, until
from kit.sql import value
from mysql_stage import Connection, Service

pytestmark = [pytest.mark.mysql, pytest.mark.postgres("orders")]

UPTIME = "SHOW GLOBAL STATUS LIKE 'Uptime'"


@pytest.fixture
def gateway(stage):
    """The gateway to which `stage.connect` leads."""
    yield next(iter(stage.gateways.values()))
    stage.restore()
    stage.expect()


def prepare(stage, root, stock, n):
    """Writes in both databases, and leaves only the root's COMMIT."""
    context = value(root, "SELECT pactum.begin()")
    root.execute("INSERT INTO notes (n) VALUES (%s)", [n])
    branch = value(stock, "SELECT pactum.join(%s)", context)
    stock.execute("INSERT INTO notes (n) VALUES (%s)", [n])
    stock.commit()
    root.execute("SELECT pactum.include(%s)", [branch])


def test_a_prepared_branch_is_shown_with_its_own_locks(stage, gateway):
    assert "no problems" in gateway.pactum("status")
    gateway.pactum("check", "--expect=stock")
    gateway.pactum("doctor")

    with closing(stage.connect("orders")) as root, closing(stage.connect("stock")) as stock:
        prepare(stage, root, stock, 1)
        listed = ["branch", "list", f"--database={stage.mysql.url('stock')}", f"--log={stage.url('log')}", "-o", "json"]
        [branch] = json.loads(pactum(*listed))["branches"]
        assert "stock" in gateway.pactum("tx", "show", branch["gid"])

        # The session goes on with other work, whose locks are not those of the branch.
        stage.direct["stock"].execute("DO SLEEP(4)")
        stock.execute("BEGIN")
        stock.execute("INSERT INTO locks VALUES (1), (2), (3)")
        stock.execute("UPDATE locks SET n = 4")
        assert json.loads(pactum(*listed))["branches"][0]["locks"] == branch["locks"]
        stock.execute("ROLLBACK")


def test_branch_finish_ends_what_the_only_gateway_has_left(stage):
    stage.server.psql("CREATE DATABASE other_log OWNER me")
    port = stage.add_gateway(log="other_log")
    with (
        closing(psycopg.connect(stage.url("orders", port))) as root,
        closing(Service(stage.mysql_ports_at[port]["stock"], "stock")) as stock,
    ):
        prepare(stage, root, stock, 1)
        stage.once_before("stock", "COMMIT PREPARED", lambda: die(stage, port))
        with pytest.raises(psycopg.Error):
            root.commit()
        assert port not in stage.gateways and stage.notes("stock") == []

    databases = [f"--database={stage.mysql.url('stock')}", f"--database={stage.url('orders')}"]
    pactum("branch", "finish", *databases, f"--log={stage.url('other_log')}", "--all", "--reason=test", "--yes")
    stage.expect([1], [1])


def die(stage, port):
    """Kills the gateway, and drops the statement that it has just sent."""
    stage.stop_gateway(port, signal.SIGKILL)
    raise ConnectionResetError


def test_check_fails_while_the_server_is_unfit(stage, gateway):
    stage.direct["stock"].execute("SET GLOBAL innodb_flush_log_at_trx_commit = 2")
    try:
        gateway.wait_not_ready("stock", "innodb_flush_log_at_trx_commit")
        until("check names the database", lambda: gateway.attempt("check"), lambda it: it.code and "stock" in it.text)
    finally:
        stage.direct["stock"].execute("SET GLOBAL innodb_flush_log_at_trx_commit = 1")
    for each in stage.gateways.values():
        each.wait_ready()


def test_dropped_marker_tables_are_named_with_their_cure(stage, gateway):
    stage.direct["stock"].execute("RENAME TABLE pactum_marker_floor TO kept")
    try:
        gateway.wait_not_ready("stock", "tool for migrations")
    finally:
        stage.direct["stock"].execute("RENAME TABLE kept TO pactum_marker_floor")
    for each in stage.gateways.values():
        each.wait_ready()


def test_a_line_of_the_database_file_opens_and_closes_its_port(stage):
    file, port = temporary_directory() / "databases", free_port()
    file.write_text(orders := f"orders={stage.url('orders')}\n")

    def is_served():
        with suppress(pymysql.OperationalError), closing(Connection(port, "stock")) as connection:
            return value(connection, "SELECT pactum.catch_up('')") == "ok"

    with Gateway().start(f"--log={stage.url('log')}", f"--database-file={file}"):
        file.write_text(f"{orders}stock={stage.mysql.url('stock')}?listen={port}\n")
        until("the database is served", is_served)
        file.write_text(orders)
        until("the database is gone", lambda: not is_served())


def test_the_binary_log_has_the_rows_of_an_aborted_branch(stage, gateway):
    """The manual warns of this, for programs that read that log."""
    direct = stage.direct["stock"]
    if not value(direct, "SELECT @@log_bin"):
        pytest.skip("this server has no binary log")
    direct.execute("FLUSH BINARY LOGS")
    with closing(stage.connect("orders")) as root, closing(stage.connect("stock")) as stock:
        prepare(stage, root, stock, 1)
    stage.expect()

    file = direct.execute("SHOW BINARY LOGS").fetchall()[-1][0]
    events = " ".join(f"{row[2]} {row[5]}" for row in direct.execute(f"SHOW BINLOG EVENTS IN '{file}'"))
    assert events.index("stock.notes") < events.index("XA PREPARE") < events.index("XA ROLLBACK")


def test_a_restart_of_the_server_aborts_a_transaction_whose_branch_has_not_voted(stage, gateway):
    """The restart frees the row that the branch has only locked."""
    until("its next start has another second", lambda: stage.direct["stock"].execute(UPTIME).fetchone()[1] != "0")
    with closing(stage.connect("orders")) as root, closing(stage.connect("stock")) as stock:
        context = value(root, "SELECT pactum.begin(300)")
        root.execute("INSERT INTO notes (n) VALUES (1)")
        branch = value(stock, "SELECT pactum.join(%s)", context)
        stock.execute("SELECT n FROM locks FOR UPDATE")
        stock.commit()
        root.execute("SELECT pactum.include(%s)", [branch])

        stage.restart_mysql()
        stage.direct["stock"].execute("UPDATE locks SET n = 7")
        with pytest.raises(psycopg.Error, match="restarted"):
            root.commit()


def test_restore_points_and_the_outbox_need_postgresql(stage):
    stock = stage.mysql.url("stock")
    backup = ["backup", "point", "monday", f"--log={stage.url('log')}"]
    for command in [*backup, f"--database=stock={stock}"], ["outbox", "install", f"--database={stock}"]:
        answer = try_pactum(*command)
        assert answer.code == 2 and "PostgreSQL" in answer.text

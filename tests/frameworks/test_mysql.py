"""Tests what differs if `stock` is in MySQL or MariaDB. These tests run only with the option --mysql.

The fixture `app` is a *driver*, which runs the steps of steps.py. Its transactions are all declared global.
"""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from uuid import uuid4

import pytest
from clients import Driver
from kit import try_pactum, until
from kit.sql import value
from mysql_stage import Connection
from steps import (
    RAISE,
    atomic,
    both,
    both_now,
    call,
    caught,
    conflict,
    fails,
    insert,
    lock,
    must,
    note,
    once,
    plain,
    sql,
    transaction,
    write,
)

pytestmark = pytest.mark.mysql

#: These learn only at its second database that a transaction is global.
with_late_transactions = pytest.mark.only("spring", "sqlalchemy")


def declared(*steps):
    return {"op": "declared", "steps": steps}


@with_late_transactions
def test_mysql_comes_first_only_in_a_declared_transaction(variant, stage):
    with Driver(variant, stage, ALWAYS_GLOBAL="false") as app:
        for further in insert("orders", 1), call(stage.serve(lambda _: (409, {}))):
            with fails("PactumTransactionManager.GLOBAL|declare_global"):
                app.run(once(insert("stock", 1), caught(further)))
        app.run(once(insert("stock", 2)), declared(insert("stock", 3), insert("orders", 3)))
        with fails("raised"):
            app.run(declared(insert("stock", 4), insert("orders", 4), RAISE))
        stage.expect([3], [2, 3])

        if "orders" not in stage.in_mysql:
            app.run(once(*both_now(5)))
            stage.expect([5], [5])


@pytest.mark.only("django")
def test_a_plain_block_that_has_worked_in_mysql_cannot_become_global(app, stage):
    with fails("outermost block"):
        app.run(plain("stock", insert("stock", 1), caught(atomic(insert("orders", 1)))))
    app.run(plain("stock", insert("stock", 2), atomic(insert("stock", 3))), plain("stock", atomic(*both_now(4))))
    stage.expect([4], [2, 3, 4])


@pytest.mark.only("django")
def test_a_caught_conflict_repeats_the_block(app, stage):
    inner = caught(transaction("stock", conflict("stock", 1)))
    assert app.run(atomic(note("run"), *both(1), inner, retries=1)).count("run") == 2
    stage.expect([1], [1])


def count(stage, what):
    return value(stage.direct["stock"], f"SELECT count(*) FROM {what}")


def test_a_transaction_that_only_reads_leaves_no_marker(app, stage):
    stage.direct["stock"].execute("DROP FUNCTION IF EXISTS hidden")
    stage.direct["stock"].execute(
        "CREATE FUNCTION hidden() RETURNS int BEGIN INSERT INTO notes (n) VALUES (1); RETURN 0; END"
    )
    before = count(stage, "pactum_marker")
    # With Django, `orders` would be the root unless a block on `stock` comes first.
    alone = partial(plain, "stock") if app.client == "django" else lambda step: step
    app.run(alone(once(sql("stock", "SELECT n FROM locks FOR UPDATE"))))
    assert count(stage, "pactum_marker") == before
    app.run(alone(once(sql("stock", "SELECT hidden()"))))
    stage.expect(stock=[1])
    assert count(stage, "pactum_marker") == before + 1


def test_a_shared_lock_holds_until_the_outcome_or_the_sale_aborts(app, stage):
    """MariaDB releases it at the PREPARE."""
    sale = once(*both_now(1), sql("stock", "SELECT n FROM locks LOCK IN SHARE MODE"))
    if stage.mysql.kind == "mariadb":
        with fails("use FOR UPDATE"):
            app.run(sale)
    else:
        app.run(sale)
        stage.expect([1], [1])
    app.run(once(*both_now(2), sql("stock", "SELECT 'LOCK IN SHARE MODE' FROM locks FOR UPDATE")))
    stage.expect([2], [2])


def test_a_swallowed_deadlock_is_no_commit(app, stage):
    """The server rolls the branch back. MariaDB's Java driver then sends no COMMIT, and would report success."""
    waiters = "SELECT count(*) FROM information_schema.processlist WHERE info LIKE 'SELECT n FROM notes%'"

    with ThreadPoolExecutor() as threads, closing(Connection(stage.mysql.port, "stock")) as rival:

        def close_in():
            rival.execute("BEGIN")
            # InnoDB rolls back the transaction that has written less.
            for n in range(30):
                rival.execute("UPDATE locks SET n = %s", [n + 1])
            waiting = threads.submit(rival.execute, "SELECT n FROM notes WHERE n = 1 FOR UPDATE")
            waiting.add_done_callback(lambda _: rival.execute("ROLLBACK"))
            until("the rival waits", lambda: value(stage.direct["stock"], waiters))

        for after in [], [caught(insert("stock", 2))]:
            with fails():
                app.run(once(*both_now(1), stage.visit(close_in), caught(lock("stock")), *after))
            stage.expect()
        threads.shutdown()


def test_a_duplicate_key_keeps_its_error_and_its_connection(app, stage):
    """With SQLAlchemy, the flush fails, and the session then rolls back by itself."""
    with fails("Duplicate entry") as failure:
        app.run(atomic(note("run"), *both(1), write("stock", 1), retries=3))
    assert failure.value.notes == ["run"]

    if app.client == "django":
        # Each of its requests has new connections, so one request must show it.
        failing = caught(once(*both(1), write("stock", 1)))
        app.run(sql("stock", "SET @kept = 1"), failing, must("stock", "@kept <=> 1"))
        return

    def logins():
        return stage.direct["stock"].execute("SHOW GLOBAL STATUS LIKE 'Aborted_clients'").fetchone()

    before = logins()
    for _ in range(3):
        with fails("Duplicate entry"):
            app.run(once(*both(1), write("stock", 1)))
    assert logins() == before


def test_a_failed_statement_leaves_the_others_as_without_pactum(app, stage):
    app.run(once(*both_now(1), caught(insert("stock", 1)), insert("stock", 2)))
    stage.expect([1], [1, 2])


@pytest.mark.parametrize("statement", ["COMMIT", "ROLLBACK", "BEGIN", "DROP TABLE notes", "LOCK TABLES notes WRITE"])
def test_the_server_refuses_an_end_by_hand(app, statement):
    # In Node.js, BEGIN starts a helper's transaction, which is then left open.
    with fails("XAER_RMFAIL|the block has ended|not allowed inside an atomic block"):
        app.run(once(*both_now(1), sql("stock", statement)))


@pytest.mark.parametrize("text", ["x'); DROP TABLE notes; -- ", "x\\"])
def test_a_header_of_a_service_stays_text(app, stage, text):
    service = stage.serve(lambda _: (200, {"pactum-enlisted": text}))
    with fails("pactum-enlisted"):
        app.run(once(insert("stock", 1), call(service)))


@pytest.mark.only("sqlalchemy:sync", "go", "node", "spring", "django")
def test_the_mode_of_a_transaction_reaches_the_server_and_ends_with_it(app, stage):
    with fails("READ ONLY|is read-only"):
        app.run(atomic(insert("stock", 1), readOnly=True))

    def is_locked():
        with pytest.raises(Exception, match=r"(?i)lock"):
            stage.direct["stock"].execute("SELECT 1 FROM locks FOR UPDATE NOWAIT")

    # At this level, a plain read takes locks.
    read = must("stock", "count(*) = 1", "FROM locks")
    app.run(atomic(read, stage.visit(is_locked), isolation="serializable"))
    is_free = stage.visit(lambda: stage.direct["stock"].execute("SELECT 1 FROM locks FOR UPDATE NOWAIT"))
    app.run(*[atomic(read, is_free, insert("stock", n)) for n in range(1, 10)])
    stage.expect(stock=range(1, 10))


@pytest.mark.not_django("keys belong to views")
def test_an_idempotency_key_needs_postgresql(variant, stage):
    pools = {"orders": ("stock", 2), "stock": ("third", 2)}
    with Driver(variant, stage, pools=pools) as app, fails("key"):
        app.run(atomic(*both(1), key=str(uuid4()), request="lamp", text="sold"))
    stage.expect()


@pytest.mark.only("sqlalchemy:sync", "go", "node", "spring", "django")
def test_tls_works_with_each_driver(variant, stage):
    """This gateway refuses a client without TLS."""
    port = stage.add_gateway(server_port=stage.server.port, mysql_tls=True)
    # MySQL's Java driver also works with MariaDB.
    drivers = {"mysql", stage.mysql.kind} if variant.startswith("spring") else {""}
    for name in drivers:
        with Driver(variant, stage, port, MYSQL_TLS="1", MYSQL_DRIVER=name) as app:
            app.run(once(*both_now(1)), caught(once(*both_now(2), RAISE)))
        stage.expect([1], [1])
    stage.stop_gateway(port)


def test_a_certificate_for_clients_needs_tls_to_the_server(stage):
    keys = [f"--listen-{name}={stage.folder}/{name}.pem" for name in ("cert", "key")]
    database = f"--database=stock={stage.mysql.url('stock')}?listen=0"
    answer = try_pactum("gateway", "--listen=127.0.0.1:0", f"--log={stage.url('log')}", database, *keys)
    assert answer.code == 2 and "ssl-mode=required" in answer.text

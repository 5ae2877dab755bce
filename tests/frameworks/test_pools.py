"""Tests that no package makes a request fail for lack of a connection, if it succeeds without Pactum.

The fixtures `app` and `shop` are *drivers*, which run the steps of steps.py. The pools of `shop` differ in size.
Most tests run their sales twice: first as the same program without Pactum, which commits each database by itself,
and then in one transaction each.
"""

import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from clients import Driver
from kit import LIMIT, side_by_side, until
from kit.sql import value
from steps import DATABASES, IN_MYSQL, call, insert, lock, once, other, plain, sql, together

pytestmark = [pytest.mark.packages, pytest.mark.not_django("each thread has its own connections")]

SIZES = {"orders": 3, "stock": 8}
TENANTS = [f"tenant{n}" for n in range(60)]


def without_pactum(*parts):
    """Returns the steps of a sale. Each part is a database, and the steps there."""
    return {"op": "repeat", "n": 1, "steps": [plain(db, *steps) for db, *steps in parts]}


def with_pactum(*parts):
    return once(*(step for _, *steps in parts for step in steps))


FORMS = without_pactum, with_pactum


@pytest.fixture
def shop(variant, stage):
    with Driver(variant, stage, pools={db: (db, size) for db, size in SIZES.items()}) as started:
        yield started
        print(started.printed())


def test_thousands_wait_for_one_database(app, stage, request):
    # On a busy machine, the queue of the full number can outlast a pool's own timeout, also without Pactum.
    waiters = 300 if request.config.option.first_variants else 3000
    for form in FORMS:
        app.run(together(form(("stock", sql("stock", "SELECT 1"))), n=waiters))


def test_sixty_pools_work_at_the_same_time(variant, stage):
    meet = stage.visit(threading.Barrier(len(TENANTS), timeout=LIMIT).wait)
    with Driver(variant, stage, pools=dict.fromkeys(TENANTS, ("third", 2))) as app:
        for form in FORMS:
            app.run(together(*(form((db, insert(db, n), meet)) for n, db in enumerate(TENANTS, 1))))
            stage.expect(third=range(1, len(TENANTS) + 1))


def test_a_stalled_pool_leaves_all_of_the_other_one_usable(app, stage):
    all_stall, may_end = threading.Barrier(9, timeout=LIMIT), threading.Event()
    stall = stage.visit(lambda: (all_stall.wait(), may_end.wait(LIMIT)))
    meet = stage.visit(threading.Barrier(8, timeout=LIMIT).wait)

    with ThreadPoolExecutor(8) as threads:
        stalled = threads.map(app.run, [once(sql("stock", "SELECT 1"), stall)] * 8)
        try:
            all_stall.wait()
            side_by_side(8, lambda n: app.run(once(insert("orders", n), meet)), range(1, 9))
        finally:
            may_end.set()
        list(stalled)
    stage.expect(range(1, 9))


def test_a_route_calls_its_own_process(app, stage):
    def sale(form, n):
        reserve = insert("stock", n), lock("stock")
        if n % 2:
            return form(("orders", insert("orders", n)), ("stock", *reserve))
        if form is with_pactum:
            return once(insert("orders", n), call(f"{app.url}/join", *reserve))
        return plain("orders", insert("orders", n), call(f"{app.url}/run", plain("stock", *reserve)))

    numbers = range(1, 51)
    for form in FORMS:
        app.run(together(*(sale(form, n) for n in numbers)))
        stage.expect(numbers, numbers)


def test_spares_serve_both_orders_and_nothing_else(shop, stage):
    for db in DATABASES:
        stage.direct[db].execute("DROP TABLE IF EXISTS sessions")
        stage.direct[db].execute("CREATE TABLE sessions (pid int)")

    # A refund in the other order counts only while it is open.
    shop.run(once(sql("stock", "SELECT 1"), sql("orders", "SELECT 1")))
    sell_on_a_hot_row(shop, stage, with_pactum, ["orders"])
    assert all(count_sessions(stage, db) <= size for db, size in SIZES.items())

    close_a_circle_around_a_waiter(shop, stage)
    sell_on_a_hot_row(shop, stage, with_pactum, DATABASES)
    assert count_sessions(stage, "orders") > SIZES["orders"]
    until("spares are closed", lambda: all(count_sessions(stage, db, is_open(db)) <= SIZES[db] for db in SIZES))

    sell_on_a_hot_row(shop, stage, without_pactum, DATABASES)


def test_both_orders_take_no_spare_while_the_pools_have_room(shop, stage):
    for db in DATABASES:
        stage.direct[db].execute("DROP TABLE IF EXISTS sessions")
        stage.direct[db].execute("CREATE TABLE sessions (pid int)")

    meet = stage.visit(threading.Barrier(2, timeout=LIMIT).wait)
    for _ in range(10):
        shop.run(together(*(once(note_session(db), meet, note_session(other(db)), meet) for db in DATABASES)))
    assert all(count_sessions(stage, db) <= size for db, size in SIZES.items())


def note_session(db):
    return sql(db, f"INSERT INTO sessions SELECT {'CONNECTION_ID()' if db in IN_MYSQL else 'pg_backend_pid()'}")


def is_open(db):
    sessions = "id FROM information_schema.processlist" if db in IN_MYSQL else "pid FROM pg_stat_activity"
    return f"WHERE pid IN (SELECT {sessions})"


def count_sessions(stage, db, condition=""):
    return value(stage.direct[db], f"SELECT count(DISTINCT pid) FROM sessions {condition}")


def sell_on_a_hot_row(shop, stage, form, first_databases):
    def part(db, n):
        return db, note_session(db), insert(db, n), *([lock(db)] if db == "stock" else [])

    numbers = range(1, 41)
    firsts = [first_databases[n % len(first_databases)] for n in numbers]
    shop.run(together(*(form(part(db, n), part(other(db), n)) for n, db in zip(numbers, firsts, strict=True))))
    stage.expect(numbers, numbers)


def close_a_circle_around_a_waiter(shop, stage):
    """Refunds fill the pool of `stock`, so a sale waits there with a lock. Then all refunds need that lock."""
    is_full, sale_asks = threading.Barrier(SIZES["stock"] + 1, timeout=LIMIT), threading.Event()
    # Nothing shows that the sale waits in the pool. If the pause is too short, the test passes without proving much.
    pause = stage.visit(lambda: (is_full.wait(), sale_asks.wait(LIMIT), time.sleep(0.5)))
    refund = once(note_session("stock"), pause, note_session("orders"), lock("orders"))
    sale = once(lock("orders"), stage.visit(is_full.wait), stage.visit(sale_asks.set), note_session("stock"))
    shop.run(together(sale, *[refund] * SIZES["stock"]))

"""Tests what an existing application needs from each package: no hidden repeat, no frozen pool, and plain unit tests.

The fixture `app` is a *driver*, which runs the steps of steps.py. Each of its two pools has 8 connections.
"""

import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from clients import Driver
from kit import LIMIT, side_by_side, until
from kit.sql import value
from steps import (
    DATABASES,
    RAISE,
    atomic,
    both,
    both_now,
    caught,
    conflict,
    fails,
    hook,
    insert,
    lock,
    note,
    once,
    other,
    sql,
)

pytestmark = pytest.mark.packages

POOL = 8


def test_the_form_of_the_readme_runs_once(app, stage):
    with fails("staged conflict") as failure:
        app.run(once(note("run"), *both(1), conflict("stock", 1)))
    assert failure.value.notes == ["run"]
    app.run(once(*both(2)))
    stage.expect([2], [2])


@pytest.mark.only("sqlalchemy:sync", "sqlalchemy:async", "go", "node", "spring")
def test_the_released_form_repeats_by_default_and_says_so(app, stage):
    assert app.run(atomic(note("run"), *both(1), conflict("stock", 1), name="the old sale")) == ["run", "run"]
    until("the repeat is logged", app.printed, lambda log: "the old sale runs again" in log)
    stage.expect([1], [1])


def test_work_that_would_commit_alone_joins_or_is_refused(app):
    stray = insert("stock", 1) | {"op": "stray"}
    with fails("raised" if app.client == "spring" else "alone|AUTOCOMMIT|pass the block's context"):
        app.run(once(insert("orders", 1), stray, RAISE))


@pytest.mark.parametrize("stall", [0.3, 1.5], ids=["burst", "stall"])
def test_opposite_orders_do_not_freeze_the_pools(app, stage, stall):
    """All sales pause after their first database. In a burst, they also queue for one row."""
    end = time.monotonic() + stall
    pause = stage.visit(lambda: time.sleep(max(0, end - time.monotonic())))

    def work(db, n):
        return [insert(db, n), *([lock(db)] if db == "stock" and stall < 1 else [])]

    def sell(n):
        first = DATABASES[n % 2]
        app.run(once(*work(first, n), pause, *work(other(first), n)))

    numbers = range(1, 3 * POOL + 1)
    side_by_side(len(numbers), sell, numbers)
    stage.expect(numbers, numbers)


def test_a_stalled_pool_leaves_the_other_one_usable(app, stage):
    all_stall, may_end = threading.Barrier(POOL + 1, timeout=LIMIT), threading.Event()
    stall = stage.visit(lambda: (all_stall.wait(), may_end.wait(LIMIT)))
    meet = stage.visit(threading.Barrier(POOL - 1, timeout=LIMIT).wait)

    with ThreadPoolExecutor(POOL) as threads:
        stalled = threads.map(app.run, [once(sql("stock", "SELECT 1"), stall)] * POOL)
        try:
            all_stall.wait()
            side_by_side(POOL, lambda n: app.run(once(insert("orders", n), meet)), range(1, POOL))
        finally:
            may_end.set()
        list(stalled)
    stage.expect(range(1, POOL))


def test_a_deadlock_with_a_plain_transaction_is_an_ordinary_one(app, stage):
    first, second = (f"SELECT 1 FROM pg_advisory_xact_lock({n})" for n in (1, 2))
    # PostgreSQL looks for a deadlock once, after a second of waiting. So it aborts the sale, which closes the circle.
    has_looked = "SELECT count(*) FROM pg_locks WHERE waitstart < clock_timestamp() - interval '2 s'"

    with ThreadPoolExecutor() as threads, stage.connect("stock") as plain:
        plain.execute(first)

        def wait_for_the_sale():
            threads.submit(plain.execute, second)
            until("the plain transaction waits", lambda: value(stage.direct["log"], has_looked))

        with fails("deadlock detected"):
            app.run(once(*both_now(1), sql("stock", second), stage.visit(wait_for_the_sale), sql("stock", first)))


def test_one_switch_lets_tests_run_without_a_gateway(variant, stage):
    with Driver(variant, stage, stage.server.port, WITHOUT_GATEWAY="1") as direct:
        nested = caught(atomic(*both_now(2), RAISE))
        assert direct.run(once(*both_now(1), nested, *both(3), hook(note("hook"))))[-1] == "hook"
        with fails("raised"):
            direct.run(once(*both_now(4), RAISE))
    stage.expect([1, 3], [1, 3])

"""Tests that a lock in one database also protects rows in other databases, with each client library.

For that, a client that switches to another database must wait until earlier transactions are visible there. The fixture
`app` is a *driver*: a small web service that uses Pactum through one framework, and runs the *steps* (instructions, see
steps.py) that a test sends it. The fixture `stage` has the database server, two gateways and a load balancer.
"""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import pytest
from kit import LIMIT, side_by_side
from kit.sql import value
from steps import (
    DATABASES,
    atomic,
    both,
    both_now,
    call,
    caught,
    each_database,
    fails,
    lock,
    must,
    next_number,
    note,
    other,
    repeat,
    sql,
    transaction,
)


@contextmanager
def late_rival(stage, locked, guarded):
    """Yields two steps that control a competing transaction, the *rival*, whose commit arrives late in one database.

    The rival takes a lock in the database `locked`, and inserts the number 1 in the database `guarded`. The first step
    starts the rival, and lets it commit and release the lock in `locked`, but holds back its commit in `guarded`. That
    commit goes through 0.3 s after the second step. A client that does not wait for it misses the rival's row.
    """
    is_held, may_commit = threading.Event(), threading.Event()

    def hold(database, piece):
        if database == guarded and b"COMMIT PREPARED" in piece:
            is_held.set()
            may_commit.wait(LIMIT)

    def rival():
        with stage.connect(guarded) as root, stage.connect(locked) as joined:
            branch = value(joined, "SELECT pactum.join(%s)", value(root, "SELECT pactum.begin()"))
            value(root, "SELECT pactum.include(%s)", branch)
            joined.execute(lock(locked)["text"])
            root.execute(next_number(guarded)["text"])

    def commit_half():
        stage.proxy.before_request = hold
        threads.submit(rival)
        is_held.wait(LIMIT)

    with ThreadPoolExecutor() as threads:
        try:
            yield stage.visit(commit_half), stage.visit(threading.Timer(0.3, may_commit.set).start)
        finally:
            may_commit.set()
    assert is_held.is_set()


def misses_rival(db):
    """Returns a step that fails if it sees the rival's row."""
    return must(db, "count(*) = 0", "FROM notes")


def test_the_rival_is_invisible_without_a_wait(app, stage):
    with late_rival(stage, "stock", "orders") as (commit_half, _), fails("it is not so"):
        count = must("orders", "count(*) > 0", "FROM notes")
        app.run(commit_half, transaction("stock", lock("stock")), transaction("orders", count))
    stage.expect([1])


@each_database
@pytest.mark.parametrize("used_before", [(), DATABASES], ids=["first_use", "turn"])
def test_a_lock_guards_the_other_database(app, stage, db, used_before):
    with late_rival(stage, other(db), db) as (commit_half, commit_soon):
        reads = [sql(each, "SELECT 1") for each in used_before]
        app.run(atomic(*reads, commit_half, lock(other(db)), commit_soon, next_number(db)))
    stage.expect(**{db: [1, 2]})


@pytest.mark.packages
@each_database
@pytest.mark.parametrize("used_before", [(), DATABASES], ids=["first_use", "turn"])
def test_a_block_can_decline_the_waiting_rule(app, stage, db, used_before):
    with late_rival(stage, other(db), db) as (commit_half, _):
        reads = [sql(each, "SELECT 1") for each in used_before]
        app.run(atomic(*reads, commit_half, lock(other(db)), misses_rival(db), withoutWaitingRule=True))
    stage.expect(**{db: [1]})


@pytest.mark.only("spring")
def test_a_label_declines_the_waiting_rule(app, stage):
    with late_rival(stage, "stock", "orders") as (commit_half, _):
        app.run({"op": "without_waiting_rule", "steps": [commit_half, lock("stock"), misses_rival("orders")]})
    stage.expect([1])


@pytest.mark.packages
def test_a_nested_block_cannot_decline_the_waiting_rule(app, stage):
    with late_rival(stage, "stock", "orders") as (commit_half, commit_soon):
        inner = atomic(next_number("orders"), withoutWaitingRule=True)
        app.run(atomic(commit_half, lock("stock"), commit_soon, inner))
    stage.expect([1, 2])


@pytest.mark.packages
def test_the_snapshot_is_taken_after_the_wait(app, stage):
    with late_rival(stage, "orders", "stock") as (commit_half, commit_soon):
        steps = commit_half, lock("orders"), commit_soon, next_number("stock")
        app.run(atomic(*steps, isolation="serializable", retries=0))
    stage.expect(stock=[1, 2])


def test_the_lock_of_a_service_guards_its_caller(app, stage):
    def service(headers):
        with stage.connect("third") as third:
            branch = value(third, "SELECT pactum.join(%s)", headers["pactum-context"])
            third.execute(lock("third")["text"])
        return 200, {"pactum-enlisted": branch}

    with late_rival(stage, "third", "orders") as (commit_half, commit_soon):
        read = sql("orders", "SELECT 1")
        app.run(atomic(read, commit_half, call(stage.serve(service)), commit_soon, next_number("orders")))
    stage.expect([1, 2])


def test_the_lock_of_a_caller_guards_the_service(app, stage):
    with late_rival(stage, "third", "stock") as (commit_half, commit_soon), stage.connect("third") as root:
        app.run(commit_half)
        context = value(root, "SELECT pactum.begin()")
        root.execute(lock("third")["text"])
        response = app.join(context, commit_soon, next_number("stock"))
        value(root, "SELECT pactum.include(%s)", response.headers["pactum-enlisted"])
    stage.expect(stock=[1, 2])


def test_concurrent_requests_lose_no_update(app, stage):
    sales = repeat(6, atomic(sql("orders", "SELECT 1"), lock("stock"), next_number("orders")))
    side_by_side(4, app.run, [sales] * 4)
    stage.expect(range(1, 25))


@pytest.mark.packages
def test_the_victim_of_a_deadlock_across_databases_runs_again(app, stage):
    has_lock = {db: threading.Event() for db in DATABASES}

    def sell(db, n):
        meet = stage.visit(lambda: has_lock[db].set() or has_lock[other(db)].wait(LIMIT))
        return app.run(atomic(note("run"), lock(db), meet, lock(other(db)), *both(n), retries=10))

    with ThreadPoolExecutor() as threads:
        assert sum(map(len, threads.map(sell, DATABASES, (1, 2)))) > 2
    stage.expect([1, 2], [1, 2])


@each_database
def test_a_swallowed_deadlock_commits_nothing(app, stage, db):
    # The test begins a competing transaction first. Pactum ends a deadlock by aborting the younger transaction, so the
    # driver's transaction is the one that is aborted.
    with closing(stage.connect(db)) as root, closing(stage.connect(other(db))) as joined:
        value(joined, "SELECT pactum.join(%s)", value(root, "SELECT pactum.begin()"))
        root.execute(lock(db)["text"])
        with ThreadPoolExecutor() as threads, fails() as failure:
            close_circle = stage.visit(lambda: threads.submit(joined.execute, lock(db)["text"]))
            deadlock = lock(other(db)), close_circle, caught(transaction(db, lock(db)))
            app.run(atomic(*both_now(1), *deadlock, *map(caught, both_now(2) * 2), retries=0))
    assert "deadlock" in "".join(failure.value.notes[:1]), failure.value

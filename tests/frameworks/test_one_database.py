"""Tests the blocks that use only one database. In Go and Node.js, such a block begins as a local transaction.

The fixture `app` is a *driver*: a small web service that uses Pactum through one framework, and runs the *steps*
(instructions, see steps.py) that a test sends it.
"""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from clients import Driver
from kit import until
from kit.sql import value
from steps import DATABASES, atomic, both_now, call, caught, fails, hook, insert, lock, must, note, sql, together, write

pytestmark = [pytest.mark.only("go", "node"), pytest.mark.postgres("orders", "stock")]

#: The name is split, because a statement that names Pactum would itself make the block a branch.
IS_BRANCH = "coalesce(current_setting('pac' || 'tum.branch', true), '') <> ''"


@pytest.mark.only("node")
def test_it_becomes_a_branch_only_when_it_needs_the_gateway(app, stage):
    is_local, is_branch = must("orders", f"NOT ({IS_BRANCH})"), must("orders", IS_BRANCH)
    service = caught(call(stage.serve(lambda _headers: (409, {}))))
    causes = [sql("stock", "SELECT 1"), service, atomic(sql("orders", "SELECT 1")), sql("orders", "SAVEPOINT own")]
    for n, cause in enumerate(causes, 1):
        app.run(atomic(insert("orders", n), is_local, cause, is_branch))
    app.run(atomic(is_branch, timeout=60))

    decisions = "SELECT count(*) FROM pactum.decisions"
    before = value(stage.direct["log"], decisions)
    assert app.run(atomic(insert("orders", 5), is_local, hook(note("hook")))) == ["hook"]
    assert value(stage.direct["log"], decisions) <= before
    stage.expect(range(1, 6))


@pytest.mark.only("go:gorm", "go:sql", "go:pgx")
def test_in_go_only_another_database_or_a_service_makes_it_a_branch(app, stage):
    is_local, is_branch = must("orders", f"NOT ({IS_BRANCH})"), must("orders", IS_BRANCH)
    service = caught(call(stage.serve(lambda _headers: (409, {}))))
    for n, cause in enumerate([sql("stock", "SELECT 1"), service], 1):
        app.run(atomic(atomic(write("orders", n), is_local, cause, is_branch), is_branch))
    app.run(atomic(is_branch, timeout=60))
    stage.expect([1, 2])


def test_it_can_use_another_database_before_it_recovers_from_an_error(app, stage):
    failed = atomic(caught(sql("orders", "SELECT 1 / 0")), sql("stock", "SELECT 1"))
    app.run(atomic(insert("orders", 1), caught(failed), insert("stock", 1)))
    stage.expect([1], [1])


def test_first_statements_at_once_cause_no_unseen_deadlock(app, stage):
    waiters = "SELECT count(*) FROM pg_locks WHERE NOT granted"
    with closing(stage.connect("orders")) as root, closing(stage.connect("stock")) as joined:
        branch = value(joined, "SELECT pactum.join(%s)", value(root, "SELECT pactum.begin(600)"))
        root.execute(lock("orders")["text"])
        with ThreadPoolExecutor() as threads:
            selling = threads.submit(app.run, atomic(together(*map(lock, DATABASES)), *both_now(1), retries=10))
            until("the block waits for a lock", lambda: value(stage.direct["orders"], waiters))
            joined.execute(lock("stock")["text"])
            joined.commit()
            value(root, "SELECT pactum.include(%s)", branch)
            root.commit()
            selling.result()
    stage.expect([1], [1])


@pytest.mark.parametrize("text", ["COMMIT", "SELECT 1; COMMIT", "/* end */ END", "-- select\nCOMMIT"])
def test_nothing_commits_by_hand(app, text):
    with fails():
        app.run(atomic(insert("orders", 1), caught(sql("orders", text)), caught(insert("orders", 2))))


@pytest.mark.parametrize("rest", [[], [insert("stock", 1)]])
def test_a_swallowed_error_commits_nothing(app, rest):
    with fails():
        app.run(atomic(insert("orders", 1), caught(sql("orders", "SELECT 1 / 0")), *map(caught, rest)))


def test_a_deferred_constraint_keeps_its_error(app):
    with fails("notes_n_key") as failure:
        app.run(atomic(insert("orders", 1), insert("orders", 1), hook(note("hook"))))
    assert failure.value.notes == []


@pytest.mark.only("go:gorm", "go:sql", "go:pgx", "node")
def test_a_lost_answer_is_unknown_and_not_repeated(app, stage):
    stage.once_before("orders", "COMMIT", stage.balancer.cut)
    with fails("OutcomeUnknown") as failure:
        app.run(atomic(note("run"), insert("orders", 1), hook(note("hook")), retries=3))
    assert (failure.value.notes, failure.value.receipt) == (["run"], "")
    stage.expect([1])
    with fails("without a receipt"):
        app.run({"op": "outcome", "text": ""})


@pytest.mark.only("node")
def test_a_connection_that_is_lost_before_the_commit_aborts(app, stage):
    # The second visit gives the driver time to notice.
    with fails() as failure:
        app.run(atomic(insert("orders", 1), stage.visit(stage.balancer.cut), stage.visit(stage.expect), retries=0))
    assert "OutcomeUnknown" not in str(failure.value)


def test_an_error_frees_the_session_lock_of_a_function(app, stage):
    server = stage.direct["orders"]
    server.execute("CREATE OR REPLACE FUNCTION take() RETURNS void LANGUAGE sql AS 'SELECT pg_advisory_lock(44)'")
    with fails("division"):
        app.run(atomic(sql("orders", "SELECT take()"), sql("orders", "SELECT 1 / 0")))
    assert value(server, "SELECT pg_try_advisory_xact_lock(44)")


def test_with_a_timeout_a_lost_answer_is_found_out(app, stage):
    was_cut = stage.once_before("orders", "COMMIT PREPARED", stage.balancer.cut)
    assert app.run(atomic(note("run"), insert("orders", 1), hook(note("hook")), timeout=60)) == ["run", "hook"]
    assert was_cut.is_set()
    stage.expect([1])


def test_it_can_write_under_a_strict_name(app, stage):
    with Driver(app.name, stage, pools={db: (f"{db}_strict", 8) for db in DATABASES}) as strict:
        strict.run(atomic(insert("orders", 1)), atomic(*both_now(2)))
    stage.expect([1, 2], [2])

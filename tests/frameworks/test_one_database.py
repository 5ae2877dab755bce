"""Tests the blocks that use only one database. In Node.js, such a block begins as an ordinary transaction.

The fixture `app` is a *driver*: a small web service that uses Pactum through one framework, and runs the *steps*
(instructions, see steps.py) that a test sends it.
"""

import pytest
from clients import Driver
from kit.sql import value
from steps import DATABASES, atomic, both_now, call, caught, fails, hook, insert, must, note, sql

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


@pytest.mark.only("node")
def test_a_lost_answer_is_unknown_and_not_repeated(app, stage):
    stage.once_before("orders", "COMMIT", stage.balancer.cut)
    with fails("OutcomeUnknown") as failure:
        app.run(atomic(note("run"), insert("orders", 1), hook(note("hook")), retries=3))
    assert (failure.value.notes, failure.value.receipt) == (["run"], "")
    stage.expect([1])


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

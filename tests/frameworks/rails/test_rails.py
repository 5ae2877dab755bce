"""Tests Pactum's helper for Rails with Ruby's `throw`, with the query cache, and with the callbacks of records."""

from steps import RAISE, atomic, both, caught, fails, hook, lock, note, sql, transaction, write
from test_locks import late_rival

CANCEL = {"op": "cancel"}
COUNT = {"op": "count", "db": "orders"}


def callback(kind, *steps):
    return hook(*steps) | {"kind": kind, "db": "orders"}


def test_a_silent_rollback_covers_both_databases(app, stage):
    app.run(atomic(*both(1), CANCEL), atomic(*both(2), transaction("orders", *both(3), CANCEL)))
    stage.expect([2], [2])


def test_a_jump_is_refused(app):
    [error] = app.run(caught(atomic(*both(1), {"op": "jump"})))
    assert "throw cannot leave" in error


def test_the_query_cache_keeps_no_rows_from_before_a_wait(app, stage):
    for between in [], [sql("orders", "SELECT 1")]:
        with late_rival(stage, "stock", "orders") as (commit_half, commit_soon):
            assert app.run(atomic(COUNT, commit_half, lock("stock"), commit_soon, *between, COUNT)) == [0, 1]
        stage.expect([1])


def test_before_commit_cannot_write_to_a_prepared_database(app):
    with fails("has left"):
        app.run(atomic(*both(1), callback("before_commit", caught(write("stock", 2)))))


def test_after_rollback_runs_once_and_outside_of_the_block(app, stage):
    with fails("raised") as failure:
        app.run(atomic(*both(1), callback("after_rollback", note("undone"), *both(2)), RAISE))
    assert failure.value.notes == ["undone"]
    stage.expect([2], [2])


def test_after_rollback_does_not_run_for_an_unknown_outcome(app, stage):
    stage.once_before("stock", "COMMIT PREPARED", stage.cut_off)
    with fails("OutcomeUnknown") as failure:
        app.run(atomic(*both(1), callback("after_rollback", note("undone"))))
    assert failure.value.notes == []
    stage.expect([1], [1])

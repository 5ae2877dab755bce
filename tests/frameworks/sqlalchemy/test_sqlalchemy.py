"""Tests Pactum's SQLAlchemy package with the features that are specific to SQLAlchemy, asyncio and FastAPI."""

import threading

import pytest
from clients import Driver
from kit import LIMIT
from steps import (
    RAISE,
    atomic,
    both,
    both_now,
    call,
    caught,
    conflict,
    each_database,
    fails,
    insert,
    note,
    sql,
    transaction,
    write,
)

pytestmark = pytest.mark.only("sqlalchemy:sync", "sqlalchemy:async")
with_asyncio = pytest.mark.only("sqlalchemy:async")


def step(op, *steps, db="orders", **fields):
    return {"op": op, "db": db, "steps": steps, **fields}


def test_a_decorated_route_commits_before_it_responds(app, stage):
    assert app.post("/decorated", [*both(1), write("orders", 1)]).status == 500
    assert app.post("/decorated", both(2)).status == 200
    stage.expect([2], [2])


def test_a_route_that_does_not_join_refuses_a_context(app):
    assert app.post("/decorated", both(1), {"pactum-context": "any"}).status == 400


@pytest.mark.parametrize(("name", "advice"), [("commit", "session.flush"), ("rollback", "raise an exception")])
def test_a_session_cannot_end_the_block(app, name, advice):
    with fails(advice):
        app.run(atomic(*both(1), caught(step("method", name=name))))


@pytest.mark.parametrize("name", ["commit", "rollback", "close", "begin_nested"])
def test_a_connection_cannot_end_a_part_of_the_block(app, name):
    with fails():
        app.run(atomic(*both_now(1), caught(step("connection_method", name=name)), caught(*both_now(2))))


def test_closing_a_session_loses_no_work(app, stage):
    app.run(atomic(*both(1), step("method", name="close")))
    stage.expect([1], [1])


@pytest.mark.parametrize("work", [write, insert])
def test_another_session_is_refused(app, work):
    with fails("would commit alone"):
        app.run(atomic(write("stock", 1), caught(step("own_session", work("orders", 1)))))


def test_only_a_nested_block_recovers_from_a_failed_flush(app, stage):
    failing = *both(2), write("orders", -1), caught(step("method", name="flush"))
    with fails("flush has failed"):
        app.run(atomic(*failing))
    app.run(atomic(*both(1), caught(atomic(*failing)), caught(atomic(*both(-1)))))
    stage.expect([1], [1])


@each_database
def test_listeners_surround_the_commit_of_all_databases(app, stage, db):
    seen = []
    look = stage.visit(lambda: seen.append(stage.notes("orders") + stage.notes("stock")))
    listeners = (
        step("listen", *both(2), db="stock", name="before_commit"),
        step("listen", look, RAISE, db=db, name="after_commit"),
        step("listen", note("rolled back"), db=db, name="after_rollback"),
    )
    with fails("notes_n_key") as failure:
        app.run(atomic(*listeners, insert("orders", 2)))
    assert failure.value.notes == ["rolled back"]

    assert app.run(atomic(*listeners, transaction(db, *both(1)))) == []
    assert seen == [[1, 2, 1, 2]]
    stage.expect([1, 2], [1, 2])


def test_another_run_inserts_the_same_object_again(app, stage):
    app.run(atomic(atomic(step("add_kept", n=1)), conflict("stock", 1)))
    stage.expect([1])

    add = step("add_kept", db="stock", n=2)
    app.run(caught(atomic(insert("orders", 1), insert("orders", 1), add)), atomic(add))
    stage.expect(stock=[2])


@pytest.mark.parametrize("failure", [RAISE, write("orders", -1)])
@pytest.mark.parametrize("change", ["increment_kept", "delete_kept"])
def test_a_rollback_resets_the_objects_of_inner_blocks(app, stage, change, failure):
    undone = caught(atomic(atomic(step(change)), failure))
    app.run(atomic(step("add_kept", n=1), undone, step("increment_kept")))
    stage.expect([2])


def test_one_session_with_binds_covers_both_databases(variant, stage):
    with Driver(variant, stage, BINDS="1") as app:
        app.run(atomic(write("stock", 1), caught(atomic(*both_now(2), RAISE)), atomic(*both(3))))
        with fails("notes_n_key"):
            app.run(atomic(*both(4), write("orders", 4)))
    stage.expect([3], [1, 3])


def test_a_conflict_cannot_drop_the_changes_of_a_detached_object(app, stage):
    save = step("add_kept", n=1)
    with fails("detached object"):
        app.run(atomic(save), step("change_kept", n=2), atomic(save, write("stock", 2), conflict("stock", 1)))
    stage.expect([1], [])


def test_a_returned_object_has_its_computed_columns(app, stage):
    assert app.run(atomic(step("add_kept", n=1)), step("return_computed")) == [2]
    stage.expect([2], [])


def test_the_error_names_a_missing_gateway(variant, stage):
    with Driver(variant, stage, stage.server.port) as app, fails("PostgreSQL itself|bypasses the gateway"):
        app.run(atomic(*both(1)))


def test_a_redirect_without_a_branch_aborts(app, stage):
    redirect = stage.serve(lambda _: (307, {"Location": f"{app.url}/join"}))
    with fails("307"):
        app.run(atomic(write("orders", 1), caught(call(redirect, write("stock", 1)))))


@with_asyncio
def test_concurrent_first_uses_share_one_root(app, stage):
    app.run(atomic(*(step("spawn", each) for each in both_now(1)), step("gather")))
    stage.expect([1], [1])


@with_asyncio
def test_concurrent_nested_blocks_are_refused(app):
    with fails("one after the other"):
        app.run(atomic(*(step("spawn", caught(atomic(each))) for each in both_now(1)), step("gather")))


@with_asyncio
def test_a_task_cannot_work_after_its_block(app):
    with fails("block has ended"):
        app.run(atomic(step("spawn", atomic(*both(1)))), step("gather"))


@with_asyncio
@pytest.mark.postgres("stock")
def test_a_running_statement_prevents_the_commit(app, stage):
    sleep = step("spawn", caught(sql("stock", "SELECT 1 FROM pg_sleep(25)")))
    with fails("still running"):
        app.run(atomic(*both_now(1), sleep, stage.visit(stage.wait_for_sleeper)))


@with_asyncio
def test_a_cancelled_commit_has_a_receipt(app, stage):
    is_committing, is_cancelled = threading.Event(), threading.Event()
    stage.once_before("stock", "COMMIT PREPARED", lambda: is_committing.set() or is_cancelled.wait(LIMIT))
    cancel = stage.visit(lambda: is_committing.wait(LIMIT)), step("cancel"), stage.visit(is_cancelled.set)

    with fails("OutcomeUnknown") as failure:
        app.run(step("spawn", atomic(*both_now(1))), *cancel, step("gather"))
    assert app.run(step("outcome", text=failure.value.receipt)) == ["committed"]
    stage.expect([1], [1])

"""Tests Pactum's SQLAlchemy package with the features that are specific to SQLAlchemy, asyncio and FastAPI."""

import re
import threading

import pytest
from clients import Driver
from kit import LIMIT
from steps import (
    atomic,
    both,
    both_now,
    call,
    caught,
    fails,
    write,
)

with_asyncio = pytest.mark.only("sqlalchemy:async")


def step(op, *steps, db="orders", **fields):
    return {"op": op, "db": db, "steps": steps, **fields}


def test_a_route_that_does_not_join_refuses_a_context(app):
    assert app.post("/run", both(1), {"pactum-context": "any"}).status == 400


@pytest.mark.parametrize("name", ["commit", "rollback", "close"])
def test_a_connection_cannot_end_a_part_of_the_transaction(app, name):
    with fails():
        app.run(atomic(*both_now(1), caught(step("connection_method", name=name)), caught(*both_now(2))))


def test_listeners_surround_the_commit_of_all_databases(app, stage):
    seen = []
    look = stage.visit(lambda: seen.append(stage.notes("orders") + stage.notes("stock")))
    app.run(atomic(step("listen", *both(2), name="before_commit"), step("listen", look, name="after_commit"), *both(1)))
    assert seen == [[1, 2, 1, 2]]
    stage.expect([1, 2], [1, 2])


def test_the_error_names_a_missing_gateway(variant, stage):
    with Driver(variant, stage, stage.server.port) as app, fails("PostgreSQL itself|bypasses the gateway"):
        app.run(atomic(*both(1)))


def test_a_redirect_without_a_branch_aborts(app, stage):
    redirect = stage.serve(lambda _: (307, {"Location": f"{app.url}/join"}))
    with fails("307"):
        app.run(atomic(write("orders", 1), caught(call(redirect, write("stock", 1)))))


@with_asyncio
def test_a_cancelled_commit_logs_its_receipt(app, stage):
    is_committing, is_cancelled = threading.Event(), threading.Event()
    stage.once_before("stock", "COMMIT PREPARED", lambda: is_committing.set() or is_cancelled.wait(LIMIT))
    cancel = stage.visit(lambda: is_committing.wait(LIMIT)), step("cancel"), stage.visit(is_cancelled.set)

    app.run(step("spawn", atomic(*both_now(1))), *cancel, step("gather"))
    [receipt] = re.findall(r"cancelled in its commit, .* outcome\('(.*)'\)", app.printed())
    assert app.run(step("outcome", text=receipt)) == ["committed"]
    stage.expect([1], [1])

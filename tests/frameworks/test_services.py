"""Tests transactions that span services, with each client library as the caller and as the called service.

The fixture `app` is a *driver*: a small web service that uses Pactum through one framework, and runs the *steps*
(instructions, see steps.py) that a test sends it. The fixture `stage` has the database server, two gateways and a load
balancer.
"""

from contextlib import ExitStack, closing

import psycopg
import pymysql
import pytest
from clients import Driver
from stage import NAMES, value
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
    hook,
    insert,
    note,
    sql,
    transaction,
    write,
)


def service(stage, n, status=200, db="third"):
    """Returns a step that calls a fake service, which joins the transaction with plain SQL and inserts `n`.

    The service answers with `status`. If that is None, the service closes the connection without a response.
    """

    def answer(headers):
        with stage.connect(db) as connection:
            try:
                branch = value(connection, "SELECT pactum.join(%s)", headers["pactum-context"])
            except (psycopg.Error, pymysql.Error) as error:
                connection.rollback()
                return 500, {"pactum-aborted": f"failed; {error.args[-1].partition(',')[0]}"}
            connection.execute(insert(db, n)["text"])
            if status == 409:
                connection.rollback()
                return status, {}
        return status, {"pactum-enlisted": branch}

    return call(stage.serve(answer))


class Caller:
    """Lets the test act as the calling service, which begins a transaction with plain SQL at the gateway."""

    def __init__(self, connection):
        self.connection, self.context = connection, value(connection, "SELECT pactum.begin()")

    def commit(self, response):
        assert response.status == 200, response.text
        value(self.connection, "SELECT pactum.include(%s)", response.headers["pactum-enlisted"])
        self.connection.commit()


@pytest.fixture
def caller(app, stage):
    with closing(stage.connect("fourth")) as connection:
        yield Caller(connection)


def test_a_caller_tries_another_service_after_a_refusal(app, stage):
    app.run(atomic(caught(service(stage, 1, status=409)), service(stage, 2), *both(2)))
    stage.expect([2], [2], [2])


def test_a_caller_aborts_if_the_service_has_not_joined(app, stage):
    with fails():
        app.run(atomic(*both(1), caught(call(stage.serve(lambda _: (200, {}))))))


def test_a_caller_aborts_if_a_response_is_lost(app, stage):
    with fails("abort"):
        app.run(atomic(*both(1), caught(service(stage, 1, status=None))))


@each_database
def test_no_inner_rollback_can_undo_a_call(app, stage, db):
    with fails():
        app.run(atomic(*both(1), caught(transaction(db, service(stage, 1), RAISE))))


def test_a_service_refuses_and_then_calls_a_further_one(app, stage, caller):
    refusal = app.join(caller.context, *both_now(1), RAISE)
    assert refusal.status >= 400 and "pactum-enlisted" not in refusal.headers
    caller.commit(app.join(caller.context, *both(2), service(stage, 2)))
    stage.expect([2], [2], [2])


def test_a_service_aborts_with_its_caller(app, caller):
    assert app.join(caller.context, *both(1)).status == 200


def test_a_service_without_work_lets_its_caller_commit(app, caller):
    caller.commit(app.join(caller.context))


@each_database
def test_a_service_prepares_before_it_responds(app, caller, db):
    assert app.join(caller.context, *both(1), write(db, 1)).status >= 400


@pytest.mark.not_django("it runs them after the caller has committed")
def test_a_service_refuses_hooks(app, stage, caller):
    runs = []
    assert app.join(caller.context, *both(1), hook(stage.visit(lambda: runs.append(1)))).status >= 400
    assert not runs


@pytest.mark.parametrize("context", ["", "it's wrong", "&name=x"])
def test_a_service_refuses_an_invalid_context(app, context):
    assert app.join(context, *both(1)).status >= 400


@pytest.mark.packages
def test_a_block_in_a_service_belongs_to_the_caller(app, stage, caller):
    response = app.join(caller.context, atomic(*both(1)))
    assert stage.notes("orders") == []
    caller.commit(response)
    stage.expect([1], [1])


@pytest.mark.packages
def test_a_conflict_in_a_service_repeats_the_callers_block(app, stage):
    calling = call(f"{app.url}/join", insert("stock", 1), conflict("stock", 2))
    assert app.run(atomic(note("run"), write("orders", 1), caught(calling), retries=5)).count("run") == 3
    stage.expect([1], [1])


@pytest.mark.packages
def test_the_abort_of_a_service_is_passed_on(app, stage, caller):
    headers = {"pactum-aborted": "failed; no lamps", "pactum-enlisted": "too-many"}
    calling = caught(call(stage.serve(lambda _: (500, headers))))
    with fails("no lamps"):
        app.run(atomic(*both(1), calling))
    assert app.join(caller.context, *both(1), calling).headers["pactum-aborted"].startswith("failed")


@pytest.mark.packages
def test_work_in_two_branches_of_one_database_is_refused(app, stage, caller):
    for steps in (*both_now(1), service(stage, 2, db="stock")), (service(stage, 1), service(stage, 2)):
        with fails("split"):
            app.run(atomic(*steps))

    assert app.join(caller.context, insert("stock", 1)).status == 200
    assert app.join(caller.context, sql("stock", "UPDATE notes SET n = 2")).status >= 400


def test_one_transaction_passes_through_all_languages(all_packages, stage):
    def chain(services, n, last):
        further = [call(f"{services[1].url}/join", *chain(services[1:], n, last))] if services[1:] else last
        return [write("orders", n), *further]

    def pools_for(db):
        return {"orders": (db, 8), "stock": ("fourth" if db == "stock" else "stock", 8)}

    with ExitStack() as stack:
        services = [
            stack.enter_context(Driver(name, stage, pools=pools_for(db)))
            for name, db in zip(all_packages, NAMES, strict=True)
        ]
        for first, root in enumerate(services):
            order = services[first:] + services[:first]
            notes = root.run(atomic(note("run"), *chain(order, 1, [conflict("orders", 1)]), retries=1))
            assert notes == ["run", "run"]
            with fails():
                root.run(atomic(*chain(order, 2, [RAISE])))
            with fails("notes_n_key"):
                root.run(atomic(*chain(order, 3, []), write("orders", 3)))
            stage.expect([1], [1], [1], [1])
    stage.restore()

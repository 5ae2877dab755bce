"""Tests what an existing application needs from each package: no hidden repeat or commit, and plain unit tests.

The fixture `app` is a *driver*, which runs the steps of steps.py.
"""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

import pytest
from clients import Driver
from kit import until
from kit.sql import value
from steps import (
    DATABASES,
    RAISE,
    atomic,
    both,
    both_now,
    call,
    caught,
    conflict,
    fails,
    hook,
    insert,
    note,
    once,
    sql,
)

pytestmark = pytest.mark.packages


def test_a_block_runs_once_unless_it_asks_for_more(app, stage):
    # In Spring, a block with a name is one of PactumTemplate.
    for block in once, partial(atomic, name="sale"):
        with fails("staged conflict") as failure:
            app.run(block(note("run"), *both(1), conflict("stock", 2)))
        assert failure.value.notes == ["run"]
    app.run(once(*both(2)))
    stage.expect([2], [2])


@pytest.mark.not_django("each statement of the thread joins")
def test_work_that_would_commit_alone_joins_or_is_refused(app):
    stray = insert("stock", 1) | {"op": "stray"}
    with fails("raised" if app.client == "spring" else "alone|AUTOCOMMIT|pass the block's context"):
        app.run(once(insert("orders", 1), stray, RAISE))


def test_a_called_service_refuses_what_a_block_refuses(app):
    stray = caught(insert("stock", 1) | {"op": "stray"})
    with fails("raised" if app.client == "spring" else "500"):
        app.run(once(insert("orders", 1), call(f"{app.url}/join", stray), RAISE))


@pytest.mark.postgres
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


@pytest.mark.not_django("its test runner needs no switch")
def test_one_switch_lets_tests_run_without_a_gateway(variant, stage):
    with Driver(variant, stage, stage.server.port, WITHOUT_GATEWAY="1") as direct:
        nested = caught(atomic(*both_now(2), RAISE))
        assert direct.run(once(*both_now(1), nested, *both(3), hook(note("hook"))))[-1] == "hook"
        with fails("raised"):
            direct.run(once(*both_now(4), RAISE))

        contexts = []
        service = stage.serve(lambda headers: (contexts.append(headers.get("pactum-context")) or 200, {}))
        direct.run(once(call(service), insert("orders", 4), call(service)))
        assert contexts == [None, None]

        with closing(stage.connect("fourth")) as root:
            assert direct.join(value(root, "SELECT pactum.begin()"), *both_now(5)).status >= 400
    stage.expect([1, 3, 4], [1, 3])


@pytest.mark.not_django("its test runner needs no switch")
def test_the_switch_cannot_split_a_transaction_at_a_gateway(variant, stage):
    port = stage.add_gateway(tls=False)
    with Driver(variant, stage, port, WITHOUT_GATEWAY="1") as app:
        for db in DATABASES:
            with fails("notes_n_key"):
                app.run(once(*both_now(1), insert(db, 1)))

        serving = call(f"{app.url}/join", insert("stock", 2))
        for steps in (serving, insert("orders", 2)), (insert("orders", 2), serving):
            with fails("raised"):
                app.run(once(*steps, RAISE))
        app.run(once(serving, insert("orders", 2)))
    stage.expect([2], [2])
    stage.stop_gateway(port)

"""Tests how each client library commits and rolls back a block, applies its options, and runs after-commit hooks.

A *block* is the code that runs in one Pactum transaction. The fixture `app` is a *driver*: a small web service that
uses Pactum through one framework, and runs the *steps* (instructions, see steps.py) that a test sends it. The fixture
`stage` has the database server, two gateways and a load balancer.
"""

import json
from contextlib import suppress

import pytest
from clients import Failed
from kit.sql import value
from steps import (
    DATABASES,
    IN_MYSQL,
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
    lock,
    must,
    note,
    notify,
    other,
    sql,
    transaction,
    write,
)

TRACE = "0af7651916cd43dd8448eb211c80319c"


def test_both_databases_commit(app, stage):
    app.run(atomic(*both(1)), atomic(), atomic(write("stock", 2)))
    stage.expect([1], [1, 2])


def test_an_error_rolls_back_both_and_is_not_repeated(app):
    with fails("raised") as failure:
        app.run(atomic(note("run"), *both_now(1), *both(2), RAISE))
    assert failure.value.notes == ["run"]


@each_database
def test_a_deferred_constraint_rolls_back_both_and_runs_no_hook(app, db):
    with fails("notes_n_key") as failure:
        app.run(atomic(*both_now(1), hook(note("hook")), write(db, 1)))
    assert (failure.value.notes, failure.value.receipt or None) == ([], None)


@pytest.mark.postgres
@each_database
def test_a_swallowed_error_commits_nothing(app, db):
    with fails():
        app.run(atomic(*both_now(1), caught(sql(db, "SELECT 1 / 0")), caught(insert(other(db), 2))))


@each_database
def test_a_second_use_of_a_database_sees_the_first(app, stage, db):
    change = sql(db, "UPDATE notes SET n = 2")
    app.run(atomic(insert(other(db), 2), insert(db, 1), lock(other(db)), change))
    stage.expect([2], [2])


@each_database
def test_a_transaction_in_one_database_runs_as_before(app, stage, db):
    # PostgreSQL cannot prepare a transaction that has run NOTIFY. So this commit succeeds only if it is an ordinary
    # one, without two-phase commit.
    app.run(transaction(db, write(db, 1), notify(db)))
    with fails("raised"):
        app.run(transaction(db, insert(db, 2), RAISE))
    stage.expect(**{db: [1]})


@each_database
def test_a_block_does_not_outlive_the_frameworks_transaction_in_part(app, stage, db):
    with suppress(Failed):
        app.run(transaction(db, insert(db, 1), atomic(*both(2)), RAISE))
    assert stage.take_rows()[:2] in ([[], []], [[2], [2]])


@pytest.mark.packages
@pytest.mark.postgres
@pytest.mark.parametrize("statement", ["BEGIN", "COMMIT", "ROLLBACK"])
@each_database
def test_nothing_commits_after_an_end_by_hand(app, db, statement):
    if (app.client, statement) == ("django", "BEGIN"):
        pytest.skip("PostgreSQL ignores it, and Django's package refuses the COMMIT that would follow")
    with fails():
        app.run(atomic(*both_now(1), caught(sql(db, statement)), caught(insert(db, 2)), caught(insert(db, 3))))


def test_a_hook_runs_once_and_finds_all_rows(app, stage):
    seen = []
    look = stage.visit(lambda: seen.append([stage.notes(db) for db in DATABASES]))
    app.run(atomic(*both(1), hook(look)))
    assert seen == [[[1], [1]]]
    stage.expect([1], [1])


@pytest.mark.packages
def test_a_hook_can_fail_or_begin_another_transaction(app, stage):
    app.run(atomic(*both(1), hook(RAISE), hook(atomic(*both(2)))))
    stage.expect([1, 2], [1, 2])


@pytest.mark.packages
@each_database
def test_a_conflict_repeats_the_work_but_not_the_hook(app, stage, db):
    notes = app.run(atomic(note("run"), *both(1), hook(note("hook")), conflict(db, 2), retries=2))
    assert notes == ["run", "run", "run", "hook"]
    stage.expect([1], [1])


@pytest.mark.packages
@pytest.mark.parametrize("retries", [0, 2])
def test_repetitions_have_a_limit(app, retries):
    with fails("staged conflict") as failure:
        app.run(atomic(note("run"), *both(1), conflict("stock", 3), retries=retries))
    assert failure.value.notes == ["run"] * (retries + 1)


@pytest.mark.packages
def test_a_swallowed_timeout_commits_nothing(app):
    # The sleep of 20 s is shorter than the default timeout of a transaction, so only `timeout=1` below can stop it.
    sleep = sql("stock", "SELECT SLEEP(20)" if IN_MYSQL else "SELECT 1 FROM pg_sleep(20)")
    with fails():
        app.run(atomic(*both_now(1), caught(sleep), *map(caught, both_now(2)), timeout=1))


@pytest.mark.packages
def test_the_isolation_level_holds_in_each_database_for_one_block(app):
    def demand(level):
        setting = "current_setting('transaction_isolation')"
        return [must(db, f"{setting} = '{level}'") for db in DATABASES if db not in IN_MYSQL]

    app.run(atomic(*demand("serializable"), isolation="serializable"), atomic(*demand("read committed")))


@pytest.mark.packages
@each_database
def test_a_read_only_block_refuses_a_write_in_each_database(app, stage, db):
    reads = [sql(each, "SELECT count(*) FROM notes") for each in DATABASES]
    # PostgreSQL would refuse to prepare the NOTIFY.
    app.run(atomic(*reads, notify(db), readOnly=True))
    with fails("read-only|READ ONLY"):
        app.run(atomic(*reads, insert(db, 1), readOnly=True))


@pytest.mark.packages
@pytest.mark.postgres
@each_database
def test_a_block_that_only_reads_one_database_is_not_prepared(app, db):
    app.run(atomic(sql(db, "SELECT count(*) FROM notes"), notify(db), retries=0))


@pytest.mark.packages
@pytest.mark.not_django("its transactions have the name of their view")
def test_the_name_and_the_trace_reach_the_log_and_a_service(app, stage):
    name, headers = "it's */ 100% ü &context=", []
    service = stage.serve(lambda sent: (headers.append(sent) or 409, {}))
    app.run(atomic(*both(1), caught(call(service)), name=name, traceparent=f"00-{TRACE}-b7ad6b7169203331-01"))

    details = value(stage.direct["log"], "SELECT details FROM pactum.decisions ORDER BY decided_at DESC LIMIT 1")
    assert json.loads(details)["name"] == name
    assert TRACE in str(details)
    assert TRACE in headers[0]["traceparent"]
    stage.expect([1], [1])

"""Tests nesting inside a Pactum transaction: of further `atomic` calls, and of the framework's own transactions.

The fixture `app` is a *driver*: a small web service that uses Pactum through one framework, and runs the *steps*
(instructions, see steps.py) that a test sends it. The fixture `stage` has the database server, two gateways and a load
balancer.
"""

from contextlib import suppress

import pytest
from clients import Failed
from steps import (
    DATABASES,
    RAISE,
    atomic,
    both,
    both_now,
    caught,
    each_database,
    fails,
    hook,
    insert,
    note,
    other,
    sql,
    transaction,
    write,
)


@each_database
def test_the_frameworks_transaction_ends_with_the_block(app, stage, db):
    app.run(atomic(transaction(db, *both(1)), *both(2)))
    with fails("raised"):
        app.run(atomic(transaction(db, *both(3)), RAISE))
    stage.expect([1, 2], [1, 2])


@each_database
def test_the_frameworks_inner_rollback_covers_both_databases(app, stage, db):
    inner = transaction(db, *both(2), *both_now(3), hook(note("hook")), RAISE)
    program = atomic(*both(1), caught(inner), *both(4))
    if app.client == "spring":
        # In Spring, an inner transaction that fails marks the outer one for rollback.
        with fails("(?i)rollback"):
            app.run(program)
    else:
        assert "hook" not in app.run(program)
        stage.expect([1, 4], [1, 4])


@pytest.mark.postgres(*DATABASES)
@each_database
@pytest.mark.parametrize("failing", DATABASES)
def test_an_error_that_is_swallowed_in_an_inner_transaction_leaves_no_half(app, db, failing):
    with suppress(Failed):
        app.run(atomic(caught(transaction(db, *both_now(1), caught(sql(failing, "SELECT 1 / 0"))))))


@pytest.mark.packages
@each_database
def test_a_nested_block_covers_the_databases_that_it_is_the_first_to_use(app, stage, db):
    failing = atomic(atomic(*both_now(2), hook(note("lost"))), *both(3), RAISE)
    notes = app.run(atomic(write(db, 1), caught(failing), atomic(write(other(db), 1), hook(note("kept")))))
    assert notes[1:] == ["kept"]
    stage.expect([1], [1])


@pytest.mark.packages
@each_database
def test_a_nested_block_recovers_from_an_error_of_a_database(app, stage, db):
    [error] = app.run(atomic(*both(1), caught(atomic(*both_now(2), insert(db, -1))), *both(3)))
    assert "notes_n_check" in error
    stage.expect([1, 3], [1, 3])


@pytest.mark.packages
@each_database
def test_a_savepoint_by_hand_cannot_undo_half_of_the_work(app, stage, db):
    def undone(*steps):
        return atomic(*both_now(1), sql(db, "SAVEPOINT mine"), *steps, sql(db, "ROLLBACK TO mine"))

    with fails("savepoint"):
        app.run(undone(*both_now(2)))
    app.run(undone(insert(db, 2)))
    stage.expect([1], [1])

"""Tests Pactum's helper for Laravel in three cases that are specific to Laravel.

Laravel reuses a connection without checking that it is still open. It can open a second connection to the same
database, as with the name `stock::write`. And it runs after-commit hooks inside its commit call, so a hook's error can
look like a failed commit.
"""

from steps import atomic, both, fails, hook, sql, write


def test_a_worker_replaces_its_closed_connections(app, stage):
    app.run(atomic(*both(1)), stage.visit(stage.balancer.cut), atomic(*both(2)))
    stage.expect([1, 2], [1, 2])


def test_a_second_connection_of_the_same_name_cannot_write(app):
    with fails("has left"):
        app.run(atomic(*both(1), write("stock::write", 2)))


def test_the_error_of_a_hook_is_not_taken_for_a_lost_answer(app, stage):
    with fails("57014"):
        app.run(atomic(*both(1), hook(sql("orders", "DO 'BEGIN RAISE query_canceled; END'"))))
    stage.expect([1], [1])

"""Tests Pactum's helpers for Rails and Laravel, which are source files that users copy into their projects.

The fixture `app` is a *driver*: a small web service that uses Pactum through one framework, and runs the *steps*
(instructions, see steps.py) that a test sends it. The fixture `stage` has the database server, two gateways and a load
balancer.
"""

from contextlib import closing

import pytest
from clients import Driver, built, task
from kit import INHERITED, ROOT, attempt, run
from kit.sql import value
from steps import (
    DATABASES,
    RAISE,
    atomic,
    both,
    call,
    caught,
    each_database,
    fails,
    hook,
    insert,
    lock,
    next_number,
    note,
    sql,
    transaction,
    write,
)
from test_locks import late_rival

pytestmark = pytest.mark.only("rails", "laravel")

EXAMPLES = ROOT / "examples/gateway"
BUY = {"rails": ["ruby", "rails/buy.rb"], "laravel": ["php", "-d", "display_errors=stderr", "laravel/buy.php"]}

#: These steps register an after-commit hook in each database. When a hook runs, it adds its database's name to the list
#: that `app.run` returns.
HOOKS = [hook(note(db)) | {"db": db} for db in DATABASES]

#: This step makes the driver read the transaction's context (the value with which other services join) and keep it. The
#: driver sends the kept value with all later calls to services, without asking the helper again.
KEEP_CONTEXT = {"op": "context"}


def test_the_syntax_is_valid(app):
    run(task(app.client, "check", built(app.client)))


def test_the_example_buys_in_both_databases_or_in_none(app, stage):
    stage.create_example_tables()

    environment = INHERITED | {"GATEWAY_PORT": str(stage.balancer.port)}
    for item, refusal in ("lamp", None), ("chair", "items_pieces_check"), ("vase", None), ("vase", "orders_item_excl"):
        ended = attempt([*BUY[app.client], item], cwd=EXAMPLES, env=environment)
        if refusal:
            assert ended.code and refusal in ended.stderr and not ended.stdout, ended
        else:
            assert (ended.code, ended.stdout) == (0, f"bought a {item}\n"), ended

    stage.expect()
    assert value(stage.direct["orders"], "SELECT array_agg(item ORDER BY id) FROM orders") == ["lamp", "vase"]
    assert value(stage.direct["stock"], "SELECT array_agg(pieces ORDER BY name) FROM items") == [0, 999, 999]


def test_strict_names_allow_writes_only_in_a_block(app, stage):
    with Driver(app.name, stage, pools={db: (f"{db}_strict", 8) for db in DATABASES}) as strict:
        strict.run(atomic(*both(1), caught(transaction("stock", *both(2), RAISE)), *both(3)))
        for db in DATABASES:
            with fails("read-only"):
                strict.run(write(db, 4))
    stage.expect([1, 3], [1, 3])


@each_database
@pytest.mark.parametrize("way", ["rollback", "reconnect", "replace", "ROLLBACK", "COMMIT"])
def test_nothing_commits_after_a_database_has_left(app, db, way):
    leave = caught(sql(db, way)) if way.isupper() else {"op": way, "db": db}
    for later in [], [insert(db, 2)], [write(db, 2)], [transaction(db, write(db, 2))], [atomic(*both(2))]:
        with fails() as failure:
            app.run(atomic(*both(1), insert(db, 3), leave, note("left"), *map(caught, later)))
        notes = failure.value.notes
        assert len(notes[notes.index("left") + 1 :]) == len(later), notes


def test_a_block_with_one_database_notices_a_rollback(app, stage):
    with fails("has left"):
        app.run(atomic(write("stock", 1), sql("stock", "ROLLBACK"), dbs=["stock"]))
    app.run(atomic(write("stock", 2), dbs=["stock"]))
    stage.expect(stock=[2])


def test_nothing_commits_after_a_swallowed_timeout(app, stage):
    settings = stage.folder / "impatient.toml"
    settings.write_text('timeout_default = "2s"')
    port = stage.add_gateway(f"--config={settings}")
    with Driver(app.name, stage, port) as impatient:
        for db in DATABASES:
            sleep = transaction(db, sql(db, "DO 'BEGIN PERFORM pg_sleep(60); END'"))
            with fails() as failure:
                impatient.run(atomic(*both(1), caught(sleep), *map(caught, both(2) * 2)))
            assert "abort" in failure.value.notes[0]
    stage.stop_gateway(port)


def test_a_block_cannot_start_inside_a_transaction(app, stage):
    inner = caught(atomic()), caught({"op": "join", "steps": []})
    notes = app.run(atomic(*both(1), *inner), *(transaction(db, caught(atomic())) for db in DATABASES))
    assert ["inside another transaction" in text for text in notes] == [True] * 4
    stage.expect([1], [1])


def test_savepoints_of_both_databases_nest(app, stage):
    app.run(atomic(caught(transaction("orders", transaction("stock", *both(1), RAISE))), *both(2)))
    stage.expect([2], [2])


@each_database
@pytest.mark.parametrize("failing", DATABASES)
def test_a_savepoint_recovers_from_an_error_in_any_database(app, stage, db, failing):
    inner = transaction(db, *both(2), *HOOKS, write(failing, -1))
    [error] = app.run(atomic(transaction(failing, *both(1), caught(inner))))
    assert "notes_n_check" in error
    stage.expect([1], [1])


def test_the_wait_lets_a_savepoint_by_hand_recover(app, stage):
    recovery = sql("stock", "SAVEPOINT mine"), caught(insert("stock", -1)), sql("stock", "ROLLBACK TO mine")
    app.run(atomic(KEEP_CONTEXT, *recovery, *both(1)))
    stage.expect([1], [1])


@each_database
def test_the_hooks_of_a_failed_commit_do_not_run_after_the_next_one(app, stage, db):
    failing = atomic(*both(1), *HOOKS, write(db, 1))
    error, end, *hooks = app.run(caught(failing), atomic(*HOOKS, transaction(db, *both(2)), note("end")))
    assert "notes_n_key" in error and (end, sorted(hooks)) == ("end", ["orders", "stock"])
    stage.expect([2], [2])


@each_database
def test_a_service_refuses_the_hooks_of_each_database(app, stage, db):
    with closing(stage.connect("third")) as root:
        response = app.join(value(root, "SELECT pactum.begin()"), *both(1), hook() | {"db": db})
    assert "after-commit hooks" in response.text


def test_hooks_and_later_blocks_can_write_after_a_lost_answer(app, stage):
    was_cut = stage.once_before("stock", "COMMIT PREPARED", stage.balancer.cut)
    assert sorted(app.run(atomic(*both(1), *HOOKS, hook(*both(2))), atomic(*both(3)))) == ["orders", "stock"]
    assert was_cut.is_set()
    stage.expect([1, 2, 3], [1, 2, 3])


def test_a_failed_call_with_a_kept_context_is_followed_by_a_wait(app, stage):
    def refuse(headers):
        with stage.connect("third") as third:
            value(third, "SELECT pactum.join(%s)", headers["pactum-context"])
            third.execute(lock("third")["text"])
            third.rollback()
        return 409, {}

    with late_rival(stage, "third", "orders") as (commit_half, commit_soon):
        before = KEEP_CONTEXT, sql("orders", "SELECT 1"), commit_half
        app.run(atomic(*before, caught(call(stage.serve(refuse))), commit_soon, next_number("orders")))
    stage.expect([1, 2])


def test_a_failed_wait_aborts_even_if_it_is_swallowed(app, stage):
    with late_rival(stage, "stock", "orders") as (commit_half, _), fails("could not catch up"):
        app.run(atomic(commit_half, write("stock", 5), caught(transaction("orders", write("orders", 5)))))
    stage.expect([1])

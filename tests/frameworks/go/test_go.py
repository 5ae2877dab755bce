"""Tests Pactum's Go package with contexts, goroutines, panics and unclosed rows. hazards.go has the steps for these.

The fixture `app` is a *driver*: a small web service that uses Pactum through one framework, and runs the *steps*
(instructions, see steps.py) that a test sends it. The fixture `stage` has the database server, two gateways and a load
balancer. A *block* is the code that runs in one Pactum transaction.
"""

import threading

import pytest
from clients import Driver
from kit import LIMIT
from steps import RAISE, atomic, both, both_now, call, caught, fails, hook, insert, note, once, repeat, sql, write


def op(name, *steps, **fields):
    return {"op": name, "steps": steps, **fields}


def begin(*steps):
    """Returns a step that opens a Go `Tx` in `orders` directly, without a nested block around it."""
    return op("begin", *steps, db="orders")


def with_context(name, *steps):
    return op("with_context", *steps, text=name)


@pytest.mark.parametrize("context", ["background", "outer"])
def test_a_forgotten_context_is_refused(app, context):
    for step in write("stock", 1), op("write_otherwise", db="stock", n=1), call(f"{app.url}/join"):
        with fails("pass the block's context"):
            app.run(atomic(write("orders", 1), with_context(context, step)))


def test_a_context_leaves_the_block_on_purpose(app, stage):
    with fails("raised"):
        app.run(atomic(*both(1), with_context("outside", write("stock", 2)), RAISE))
    stage.expect(stock=[2])


def test_a_context_leaves_the_block_of_a_service_too(app, stage):
    serving = call(f"{app.url}/join", write("stock", 1), with_context("outside", write("stock", 2)))
    with fails("raised"):
        app.run(once(write("orders", 1), serving, RAISE))
    stage.expect(stock=[2])


def test_a_worker_that_a_block_has_started_serves_other_requests(app, stage):
    beside = stage.visit(lambda: app.run(op("on_worker", write("stock", 2), once(*both(3)))))
    app.run(once(op("on_worker", *both(1)), beside))
    stage.expect([1, 3], [1, 2, 3])


def test_a_shared_outside_context_is_never_refused(app, stage):
    app.run(with_context("outside", op("keep_context"), once(*both(1), with_context("kept", write("stock", 2)))))
    stage.expect([1], [1, 2])


def test_an_ignored_refusal_aborts_the_block(app):
    with fails("pass the block's context"):
        app.run(once(write("orders", 1), caught(with_context("background", write("stock", 1)))))


def test_a_tx_from_outside_is_refused_without_a_context_too(app):
    with fails("began outside"):
        app.run(begin(once(write("stock", 1), with_context("background", write("orders", 1)))))


@pytest.mark.parametrize("is_at_gateway", [False, True])
def test_with_the_switch_a_block_is_a_savepoint_in_the_tx_of_a_fixture(variant, stage, is_at_gateway):
    port = stage.add_gateway(tls=False) if is_at_gateway else stage.server.port
    with Driver(variant, stage, port, WITHOUT_GATEWAY="1") as direct:
        direct.run(begin(once(write("orders", 1)), caught(once(write("orders", 2), RAISE))))
        direct.run(caught(begin(once(*both(3)), RAISE)))
    stage.expect([1], [3])
    if is_at_gateway:
        stage.stop_gateway(port)


def test_a_block_with_a_forgotten_context_is_refused(app):
    with fails("pass the block's context"):
        app.run(once(with_context("outer", once(*both(1)))))


def test_a_handle_acts_as_its_pool_beside_a_block(app, stage):
    beside = stage.visit(lambda: app.run(with_context("background", write("stock", 2))))
    with fails("raised"):
        app.run(once(*both(1), beside, RAISE))
    stage.expect(stock=[2])


@pytest.mark.postgres
def test_the_connection_and_the_large_objects_of_a_tx_belong_to_it(variant, stage):
    first, second = op("raw_connection", RAISE, db="stock", n=1), op("raw_connection", db="stock", n=2)
    with Driver("go:pgx", stage) as app:
        app.run(caught(once(second, RAISE)), once(write("orders", 2), caught(first), second))
        with fails("has given out its Conn"):
            app.run(once(op("raw_connection", write("stock", 4), db="stock", n=3)))
    stage.expect([2], [2])


def test_a_hook_starts_blocks_at_once(app, stage):
    app.run(once(*both(1), hook(op("together", *(once(*both(n)) for n in range(2, 6))))))
    stage.expect(range(1, 6), range(1, 6))


@pytest.mark.only("go:gorm")
def test_a_savepoint_of_gorm_takes_its_hooks_along(app, stage):
    def attempt(name, *more):
        return caught(begin(write("orders", 2), hook(note(name)), *more))

    assert app.run(once(begin(write("orders", 1), attempt("first", RAISE), attempt("second"))))[1:] == ["second"]
    stage.expect([1, 2])
    with fails("not its own"):
        app.run(once(begin(attempt("first", op("on_pool", write("orders", 3)), RAISE))))


@pytest.mark.only("go:gorm", "go:sql")
@pytest.mark.mysql
def test_a_handle_returns_all_result_sets(app, stage):
    stage.direct["stock"].execute("DROP PROCEDURE IF EXISTS three")
    stage.direct["stock"].execute("CREATE PROCEDURE three() BEGIN SELECT 1; SELECT 2; SELECT 3; END")
    read = op("result_sets", db="stock", text="CALL three()")
    assert app.run(op("plain", read, db="stock"), read, once(read)) == ["1", "2", "3"] * 3


@pytest.mark.only("go:gorm", "go:sql")
@pytest.mark.postgres("stock")
def test_a_handle_scans_what_its_driver_does(app):
    read = op("array", db="stock")
    assert app.run(read, once(read)) == ["[1 2]"] * 2


@pytest.mark.only("go:gorm", "go:sql")
@pytest.mark.postgres("stock")
def test_the_limits_of_a_handle_are_those_of_its_pool(variant, stage):
    process = op("result_sets", db="stock", text="SELECT pg_backend_pid()")
    with Driver(variant, stage) as app:
        assert len(set(app.run(process, process))) == 1
        assert (
            len(set(app.run(op("lifetime", db="stock", n=1), process, sql("stock", "SELECT pg_sleep(0.01)"), process)))
            == 2
        )


def test_a_conflict_of_buns_driver_is_repeated(app):
    with fails("40001") as failure:
        app.run(atomic(note("run"), op("conflict_of_bun"), retries=1))
    assert failure.value.notes == ["run", "run"]


def test_the_context_of_an_ended_block_is_refused(app):
    for step in insert("stock", 1), atomic(*both(1)), hook():
        with fails("block has ended"):
            app.run(atomic(op("keep_context")), with_context("kept", step))


def test_prepared_statements_batches_and_copy_follow_the_context(app, stage):
    first, second, third = (op("write_otherwise", db="stock", n=n) for n in (1, 3, 5))
    app.run(first, caught(atomic(second, RAISE)), atomic(write("orders", 1), third))
    stage.expect([1], [1, 2, 5, 6])


def test_a_tx_in_a_block_is_a_savepoint(app, stage):
    failing = begin(write("orders", 2), write("orders", -1))
    app.run(atomic(begin(*both(1)), caught(failing), *both(3)))
    stage.expect([1, 3], [1, 3])


def test_a_rollback_around_the_work_of_others_aborts(app):
    beside = with_context("kept", write("orders", 2))
    for inner in begin(*both(1), RAISE), begin(hook(), RAISE), atomic(*both(1), beside, RAISE):
        with fails("not its own"):
            app.run(atomic(op("keep_context"), caught(inner)))


def test_goroutines_share_one_branch_in_each_database(app, stage):
    app.run(atomic(op("together", *both(1), *both(2), *both_now(3), atomic(*both(4)), atomic(*both(5)))))
    stage.expect(range(1, 6), range(1, 6))


@pytest.mark.postgres
def test_a_statement_that_still_runs_aborts_its_block(app, stage):
    with fails("ended before"):
        app.run(atomic(*both(1), op("spawn", sql("stock", "SELECT pg_sleep(20)")), stage.visit(stage.wait_for_sleeper)))


def test_open_rows_and_panics_do_not_use_up_the_pool(app):
    notes = app.run(repeat(9, caught(atomic(*both(1), op("leave_rows_open", db="stock")))))
    assert sum("ended before" in each for each in notes) == 9
    assert app.run(repeat(9, op("recover", atomic(*both(1), op("panic"))))) == ["panicked"] * 9


def test_other_databases_and_services_join_while_the_first_has_open_rows(app, stage):
    for work, n in (insert("stock", 1), 1), (call(f"{app.url}/join", insert("stock", 2)), 2):
        reading = op("while_reading", work, db="orders")
        with fails("raised"):
            app.run(atomic(insert("orders", n), reading, RAISE))
        app.run(atomic(insert("orders", n), reading))
    stage.expect([1, 2], [1, 2])


def test_a_wait_behind_open_rows_ends_with_the_timeout(app):
    with fails("deadline"):
        app.run(atomic(op("leave_rows_open", db="stock"), insert("stock", 1), timeout=0.5))


def test_a_cancellation_counts_only_before_the_commit(app, stage):
    with fails("cancel"):
        app.run(op("cancellable", atomic(*both(1), op("cancel"))))

    meeting = threading.Barrier(2, timeout=LIMIT)
    stage.once_before("stock", "COMMIT PREPARED", lambda: (meeting.wait(), meeting.wait()))
    cancel = op("spawn", stage.visit(meeting.wait), op("cancel"), stage.visit(meeting.wait))
    sale = atomic(*both(2), hook(op("panic")), hook(write("orders", 3), note("hook")))
    assert app.run(op("cancellable", cancel, sale)) == ["hook"]
    stage.expect([2, 3], [2])


@pytest.mark.parametrize("headers", [{}, {"pactum-enlisted": "a-branch"}])
def test_a_redirect_is_not_followed(app, stage, headers):
    seen = []
    target = stage.serve(lambda sent: (seen.append(sent) or 409, {}))
    with fails("aborted"):
        app.run(atomic(*both(1), caught(call(stage.serve(lambda _: (307, {"Location": target, **headers}))))))
    assert not seen


def test_a_service_refuses_a_request_without_a_transaction(app):
    assert app.post("/join", [atomic(*both(1))]).status == 400

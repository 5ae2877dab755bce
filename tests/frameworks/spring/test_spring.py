"""Tests Pactum's Spring package with Spring's propagation modes and with Hibernate.

The tests also show that a transaction needs the gateway only once it uses a second database. The fixture `app` is a
*driver*: a small web service that uses Pactum through one framework, and runs the *steps* (instructions, see steps.py)
that a test sends it. The fixture `stage` has the database server, two gateways and a load balancer.
"""

import json
from contextlib import closing

import pytest
from clients import Driver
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
    must,
    note,
    once,
    sql,
    write,
)

with_jpa = pytest.mark.only("spring:jpa")


def step(op, *steps, **fields):
    return {"op": op, "steps": steps, **fields}


def demand(setting, text):
    return [must(db, f"current_setting('{setting}') = '{text}'") for db in DATABASES if db not in IN_MYSQL]


@pytest.fixture
def context(app, stage):
    with closing(stage.connect("fourth")) as root:
        yield value(root, "SELECT pactum.begin()")


def test_only_a_second_database_needs_the_gateway(variant, stage):
    scratch = sql("stock", "CREATE TEMPORARY TABLE scratch (n int)")
    with Driver(variant, stage, stage.server.port) as direct:
        direct.run(atomic(write("stock", 1), scratch, atomic(write("stock", 2))))
        with fails("must connect to a Pactum gateway"):
            direct.run(atomic(insert("orders", 3), caught(insert("stock", 3))))
    stage.expect(stock=[1, 2])


def test_an_annotated_method_skips_closed_connections(app, stage):
    app.run(atomic(*both(1)), stage.visit(stage.balancer.cut), atomic(*both(2)))
    stage.expect([1, 2], [1, 2])


@pytest.mark.postgres("orders")
def test_a_rollback_by_hand_before_the_second_database_is_noticed(app):
    with fails("by hand"):
        app.run(atomic(insert("orders", 1), sql("orders", "ROLLBACK"), *both_now(2)))


@pytest.mark.parametrize("propagation", ["requires_new", "not_supported"])
def test_a_suspended_transaction_is_independent(app, stage, propagation):
    with fails("raised"):
        app.run(atomic(*both_now(1), step(propagation, *both(2)), *both_now(3), RAISE))
    app.run(atomic(*both(4), caught(step(propagation, RAISE)), *both(5)))
    stage.expect([2, 4, 5], [2, 4, 5])


def test_the_annotation_holds_in_each_database(app):
    app.run(step("read_only", *demand("transaction_read_only", "on")))
    app.run(step("serializable", *demand("transaction_isolation", "serializable")))
    app.run(atomic(*demand("transaction_read_only", "off"), *demand("transaction_isolation", "read committed")))


def test_the_methods_name_timeout_and_span_reach_the_gateway(app, stage):
    trace, headers = "4bf92f3577b34da6a3ce929d0e0e4736", []
    service = stage.serve(lambda sent: (headers.append(sent) or 409, {}))
    app.run(step("span", step("serializable", *both_now(1), caught(call(service))), text=trace))

    details = value(stage.direct["log"], "SELECT details FROM pactum.decisions ORDER BY decided_at DESC LIMIT 1")
    assert json.loads(details)["name"] == "driver.Methods.serializable"
    assert trace in str(details) and trace in headers[0]["traceparent"]
    assert 30_000 < int(headers[0]["pactum-context"].rpartition("-")[2]) < 600_000
    stage.expect([1], [1])


@pytest.mark.parametrize("failing", [conflict("stock", 2), caught(conflict("stock", 2))], ids=["thrown", "swallowed"])
def test_retryable_repeats_an_annotated_method(app, stage, failing):
    notes = app.run(atomic(note("run"), *both(1), hook(note("hook")), failing))
    assert (notes.count("run"), notes.count("hook")) == (3, 1)
    stage.expect([1], [1])


@pytest.mark.parametrize(
    ("failing", "error"), [(RAISE, "^[\\w.]+: raised"), (conflict("stock", 1), "AfterCommitException")]
)
def test_an_error_after_the_commit_is_passed_on_and_repeats_nothing(app, stage, failing, error):
    with fails(error) as failure:
        app.run(atomic(*both(1), step("synchronization", failing)))
    assert failure.value.notes == ["committed"]
    stage.expect([1], [1])


def test_without_the_property_a_connection_of_a_bean_joins_and_cannot_commit(app, stage):
    stray, wrapper, own = (
        insert("stock", n) | {"op": op} for n, op in enumerate(["stray", "wrapper", "own_transaction"], 1)
    )
    with fails("pactum.get-connection"):
        app.run(once(write("orders", 1), own, RAISE))
    app.run(caught(once(write("orders", 1), stray, wrapper, RAISE)), once(write("orders", 2), stray, wrapper))
    stage.expect([2], [1, 2])


@with_jpa
@pytest.mark.parametrize(("meaning", "rows"), [("separate", [1, 2, 3]), ("savepoint", []), ("join", [])])
def test_the_application_says_what_get_connection_means(variant, stage, meaning, rows):
    def stock(op, n):
        return insert("stock", n) | {"op": op}

    with Driver(variant, stage, PACTUM_GETCONNECTION=meaning) as app:
        # The result must not depend on whether another connection has joined before.
        before, after = [stock("own_transaction", 1)], [stock("stray", 2), stock("own_transaction", 3)]
        for work in before, after:
            with fails("pactum.get-connection" if meaning == "join" else "raised"):
                app.run(once(write("orders", 1), *work, RAISE))
        stage.expect(stock=rows)

        own = [] if meaning == "join" else [stock("own_transaction", 5)]
        app.run(once(stock("stray", 4), *own, write("orders", 4)), caught(once(stock("isolated", 6), RAISE)))
        stage.expect([4], [4, 6] if meaning == "join" else [4, 5, 6])
        assert "ERROR" not in app.printed()

        if meaning == "savepoint":
            update = stock("own_transaction", 0) | {"text": "UPDATE notes SET n = n + 10"}
            app.run(once(stock("stray", 7), update, caught(stock("own_transaction", -1)), write("orders", 7)))
            stage.expect([7], [17])


@pytest.mark.postgres("stock")
def test_a_caught_error_fails_only_a_transaction_that_may_have_written(app):
    error = caught(sql("stock", "SELECT 1 / 0"))
    app.run(step("read_only", sql("stock", "SET LOCAL statement_timeout = 5000"), error))
    app.run(once(*(step(op, db="stock", text="SELECT 1") for op in ("query", "execute_query")), error))
    with fails("its error was caught"):
        app.run(once(insert("stock", 1), error))


def test_another_kind_of_database_takes_part_only_in_a_read_only_transaction(app):
    def in_h2(text):
        return step("query", db="h2", text=text)

    app.run(sql("h2", "CREATE TABLE notes (n int)"))
    for write_there in insert("h2", 1), in_h2("SELECT n FROM FINAL TABLE (INSERT INTO notes VALUES (1))"):
        with fails("would commit alone"):
            app.run(once(write_there, *both_now(1)))
    reads = (sql(db, "SELECT 1") for db in DATABASES if db not in IN_MYSQL)
    assert app.run(step("read_only", in_h2("SELECT count(*) FROM notes"), *reads)) == ["0"]


def test_a_statement_after_a_change_of_the_routing_key_is_refused(app, stage):
    read = step("query", db="shards", text="SELECT 1")
    in_fourth = step("shard", read, db="fourth")
    for steps in (in_fourth, insert("shards", 1)), (read, in_fourth), (in_fourth, step("shard", read, db="third")):
        with fails("changed its key"):
            app.run(once(*steps))
    app.run(once(in_fourth, step("shard", insert("shards", 2), db="fourth")))
    stage.expect(fourth=[2])


def test_a_pool_whose_class_is_final_joins(app):
    with fails("raised"):
        app.run(once(insert("sealed", 1) | {"op": "stray"}, RAISE))


@pytest.mark.postgres("stock")
def test_a_caught_error_of_a_joined_connection_is_no_commit(app):
    with fails("its error was caught"):
        app.run(atomic(insert("stock", 1), caught(insert("stock", -1) | {"op": "stray"})))


@with_jpa
def test_the_template_does_not_repeat_with_the_entities_of_a_request(app, stage):
    stage.direct["stock"].execute("INSERT INTO notes VALUES (0, 1)")
    with fails("stale") as failure:
        app.run(step("in_view", step("find", db="stock"), atomic(note("run"), step("stale"), retries=1), db="stock"))
    assert failure.value.notes == ["1", "run"]
    stage.expect(stock=[1])


@pytest.mark.postgres("orders")
def test_a_database_without_the_gateway_can_be_read_but_written_only_alone(app, stage):
    read = sql("direct", "SELECT 1")
    app.run(atomic(read, *both_now(1), read), atomic(insert("orders", 2), read, insert("orders", 3)))
    hidden_write = sql("direct", "INSERT INTO notes (n) VALUES (4) RETURNING n")
    with fails("pactum.independent"):
        app.run(atomic(hidden_write, write("orders", 4)))
    app.run(atomic(sql("orders", "SELECT 1"), insert("direct", 5)))
    stage.expect([1, 2, 3], [1], [5])


def test_an_independent_database_commits_alone(app, stage):
    app.run(caught(atomic(*both(1), insert("audit", 1), RAISE)), atomic(*both(2), insert("audit", 2)))
    stage.expect([2], [2], fourth=[1, 2])


def test_a_service_refuses_only_the_synchronizations_that_need_the_outcome(app, context):
    assert app.join(context, *both(1), step("synchronization")).status == 500
    assert app.join(context, *both(1), step("cleanup")).status == 200


def test_the_template_fits_jpa(app, stage):
    with fails("stale") as failure:
        app.run(atomic(note("run"), step("stale"), retries=1))
    assert failure.value.notes == ["run", "run"]
    app.run(atomic(*both(1), atomic(*both(2), retries=0)))
    stage.expect([1, 2], [1, 2])


@with_jpa
def test_open_in_view_shares_its_entities_with_each_transaction(app, stage):
    stage.direct["stock"].execute("INSERT INTO notes VALUES (0, 1)")
    failed = caught(atomic(insert("orders", 2), step("change", db="stock", n=3)))
    request = step("change", db="stock", n=2), step("read_only"), atomic(write("orders", 2)), failed, atomic(*both(4))
    assert app.run(step("in_view", *request, step("find", db="stock"), db="stock"))[-1] == "2"
    stage.expect([2, 4], [2, 4])


def test_a_synchronization_learns_of_an_abort_and_of_an_unknown_outcome(app, stage):
    with fails("notes_n_key") as failure:
        app.run(atomic(*both(1), write("orders", 1), step("synchronization")))
    assert failure.value.notes == ["rolled back"]

    stage.once_before("stock", "COMMIT PREPARED", stage.cut_off)
    with fails("OutcomeUnknown") as failure:
        app.run(atomic(*both(1), step("synchronization")))
    assert failure.value.notes == ["unknown"]
    stage.expect([1], [1])


def test_an_unmanaged_data_source_is_reported(app):
    with fails("does not manage"):
        app.run(atomic(*both(1), step("unmanaged")))
    app.run(atomic(step("not_supported", step("unmanaged"))))


def test_another_manager_commits_no_part(app):
    with fails("other transaction managers"):
        app.run(step("plain", step("nested", *both(1)), db="stock"))
    with fails("raised"):
        app.run(atomic(caught(step("plain", *both_now(1), db="stock")), RAISE))


def test_a_connection_serves_only_its_transaction(app):
    statement = insert("stock", 2)
    with fails("has ended"):
        app.run(statement | {"op": "late_statement"})
    with fails("another thread"):
        app.run(atomic(*both(1), caught(statement | {"op": "other_thread"})))
    with fails("only the transaction manager"):
        app.run(atomic(statement, caught(step("commit", db="stock"))))


def test_a_service_reports_a_conflict_that_its_handler_has_caught(app, context):
    response = app.join(context, caught(conflict("stock", 1)), step("respond_500"))
    assert response.status == 500 and response.headers["pactum-aborted"].startswith("conflict;")


def test_a_service_refuses_an_asynchronous_handler(app, context):
    assert app.post("/join/async", both(1), {"pactum-context": context}).status == 500


def test_a_service_applies_or_refuses_the_isolation_level_of_a_method(app, context):
    assert app.join(context, insert("stock", 1), step("serializable")).status == 500
    assert app.join(context, step("serializable", *demand("transaction_isolation", "serializable"))).status == 200


@with_jpa
def test_a_savepoint_is_refused_while_entities_are_managed(app):
    with fails("cannot restore JPA entities"):
        app.run(atomic(write("orders", 1), step("nested")))


@with_jpa
def test_an_extended_entity_manager_is_refused(app):
    with fails("does not manage"):
        app.run(atomic(write("orders", 1), insert("stock", 1) | {"op": "extended"}))


@with_jpa
def test_a_hook_can_load_a_lazy_entity(app, stage):
    stage.direct["stock"].execute("INSERT INTO notes VALUES (0, 7)")
    assert app.run(atomic(step("load_in_hook", db="stock"))) == ["7", "committed"]
    stage.expect(stock=[7])


@with_jpa
@each_database
def test_a_post_commit_listener_runs_only_after_the_global_commit(app, stage, db):
    seen = []
    look = stage.visit(lambda: seen.append([stage.notes(each) for each in DATABASES]))
    aborted = caught(atomic(*both(1), write("orders", 1)))
    undone = caught(atomic(caught(atomic(*both(2), RAISE))))
    app.run(step("listener", aborted, undone, atomic(*both(3)), db=db, url=look["url"]))
    assert seen == [[[3], [3]]]
    stage.expect([3], [3])


@with_jpa
@pytest.mark.postgres("orders")
def test_the_second_level_cache_gets_only_committed_rows(variant, stage, context):
    stage.direct["stock"].execute("INSERT INTO notes VALUES (0, 1)")
    find = atomic(step("find", db="stock"))

    with Driver(variant, stage, CACHE="1") as cached:
        cached.run(atomic(insert("orders", 2), step("change", db="stock", n=2)))

        # Change the row with plain SQL. Hibernate must still return the old value, which proves that its cache is on.
        stage.direct["stock"].execute("UPDATE notes SET n = 3")
        assert cached.run(find) == ["2"]

        with fails("notes_n_key"):
            cached.run(atomic(insert("orders", 2), step("change", db="stock", n=4)))
        assert cached.run(find) == ["3"]
        assert cached.join(context, step("change", db="stock", n=5)).status == 500
        assert cached.run(find) == ["3"]

    assert stage.notes("stock") == [3]
    for db in DATABASES:
        stage.direct[db].execute("DELETE FROM notes")

"""Tests that code which knows nothing of Pactum keeps its meaning in a block or a called service.

Each situation runs without Pactum first, and must then leave the same rows and the same sessions with it. The fixture
`app` is a *driver*, which runs the steps of steps.py.
"""

import json
import threading
from contextlib import closing

import psycopg
import pytest
from kit import LIMIT, WebServer, until
from kit.sql import value
from steps import RAISE, atomic, call, caught, fails, helper, insert, once, plain, sql, together

pytestmark = pytest.mark.postgres

DB = "stock"
TENANT = "coalesce(nullif(current_setting('shop.tenant', true), ''), '0')::int"
SETTERS = {
    "SET LOCAL": "SET LOCAL shop.tenant = {}",
    "set_config": "SELECT set_config('shop.tenant', '{}', true)",
    "DO": "DO $$ BEGIN PERFORM set_config('shop.tenant', '{}', true); END $$",
    "a function": "SELECT become({})",
    "a computed name": "SELECT set_config(concat('shop.', 'tenant'), '{}', true)",
}
#: The clients that have blocks without a transaction of the framework, and those whose helpers can overlap there.
in_blocks = pytest.mark.only("go", "node")
overlapping = pytest.mark.only("go", "node:knex", "node:pg")


@pytest.fixture(scope="module", autouse=True)
def functions(stage):
    become = (
        "become(tenant int) RETURNS text LANGUAGE sql AS $$ SELECT set_config('shop.tenant', tenant::text, true) $$"
    )
    stage.direct[DB].execute(f"CREATE OR REPLACE FUNCTION {become}")
    yield
    stage.direct[DB].execute("DROP FUNCTION become")


def become(tenant):
    return sql(DB, SETTERS["SET LOCAL"].format(tenant))


def observe(n):
    """Returns a step that inserts `n` plus the number of the current tenant."""
    return insert(DB, f"{n} + {TENANT}")


def nested(op, *steps):
    return {"op": op, "db": DB, "steps": steps}


def without_pactum(app, step):
    """Gives a step the pools and transactions that the package has not touched."""
    if step["op"] != "helper" or app.client in ("rails", "laravel"):
        return step | ({"steps": [without_pactum(app, each) for each in step["steps"]]} if "steps" in step else {})
    mode = [sql(DB, "SET TRANSACTION READ ONLY")] if step.get("readOnly") else []
    return plain(DB, *mode, *step["steps"])


def in_a_service(app, stage, *steps):
    with closing(stage.connect("fourth")) as root:
        response = app.join(value(root, "SELECT pactum.begin()"), *steps)
        assert response.status == 200, response.text
        value(root, "SELECT pactum.include(%s)", response.headers["pactum-enlisted"])
        root.commit()


def assert_same(app, stage, rows, *steps, has_service=True):
    app.run(*(without_pactum(app, step) for step in steps))
    expect(app, stage, rows)
    if has_service:
        in_a_service(app, stage, *steps)
        expect(app, stage, rows)
    if app.client in ("go", "node"):
        app.run(once(*steps))
        expect(app, stage, rows)


def expect(app, stage, rows):
    """Also checks that no session of the pool has kept a tenant or a lock."""
    stage.expect(stock=rows)
    locks = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND (classid, objid) = (0, 7)"
    until("the lock is free", lambda: not value(stage.direct[DB], locks))
    if app.client not in ("rails", "laravel"):
        meet = stage.visit(threading.Barrier(8, timeout=LIMIT).wait)
        app.run(together(helper(DB, sql(DB, f"SELECT must({TENANT} = 0)"), meet), n=8))


@pytest.mark.parametrize("way", SETTERS)
def test_the_local_settings_of_a_helper_end_with_it(app, stage, way):
    first, second = (helper(DB, sql(DB, SETTERS[way].format(n)), observe(10 * n)) for n in (1, 2))
    stage.direct[DB].execute("CREATE OR REPLACE VIEW tenant AS SELECT current_setting('shop.tenant')")
    assert_same(app, stage, [11, 22, 30, 40], first, helper(DB, observe(30)), second, helper(DB, observe(40)))


def test_the_role_and_schema_of_a_helper_end_with_it(app, stage):
    stage.direct[DB].execute("CREATE SCHEMA IF NOT EXISTS north")
    north = sql(DB, "SET LOCAL search_path TO north, public"), sql(DB, "SET LOCAL ROLE me")
    look = insert(DB, "length(current_schema()) + 10 * length(current_setting('role'))")
    assert_same(app, stage, [25, 46], helper(DB, *north, look), helper(DB, look))


def test_a_read_only_helper_cannot_write_and_others_can(app, stage):
    reader = helper(DB, sql(DB, "SELECT must(current_setting('transaction_read_only') = 'on')"), readOnly=True)
    assert_same(app, stage, [1, 2], reader, helper(DB, insert(DB, 1)), reader, helper(DB, insert(DB, 2)))
    with pytest.raises(AssertionError):
        in_a_service(app, stage, helper(DB, insert(DB, 3), readOnly=True))


# In Spring, a method that fails marks the transaction for rollback.
@pytest.mark.only("go", "node", "sqlalchemy", "rails", "laravel")
def test_a_helper_that_fails_leaves_nothing(app, stage):
    failing = (caught(helper(DB, become(1), observe(10), end)) for end in (RAISE, insert(DB, -1)))
    assert_same(app, stage, [22, 30], *failing, helper(DB, become(2), observe(20)), helper(DB, observe(30)))


@in_blocks
def test_a_helper_inherits_the_settings_of_its_block(app, stage):
    inner = helper(DB, observe(10), become(2), observe(20)), atomic(become(3), helper(DB, observe(30)))
    app.run(once(become(1), *inner, observe(40)))
    stage.expect(stock=[11, 22, 33, 41])


@in_blocks
def test_a_nested_block_can_be_read_only(app, stage):
    [error] = app.run(once(caught(atomic(insert(DB, 1), readOnly=True)), insert(DB, 2)))
    assert "read-only" in error
    stage.expect(stock=[2])


@overlapping
def test_helpers_at_the_same_time_keep_their_tenants(app, stage):
    meet = stage.visit(threading.Barrier(3, timeout=LIMIT).wait)
    helpers = [helper(DB, become(n), meet, observe(10 * n), meet, observe(100 * n)) for n in (1, 2, 3)]
    assert_same(app, stage, [11, 22, 33, 101, 202, 303], together(*helpers))


@in_blocks
def test_the_locks_of_helpers_keep_them_apart(app, stage):
    read = "SELECT set_config('shop.tenant', (SELECT count(*) FROM notes)::text, true)"
    work = sql(DB, "SELECT FROM locks FOR UPDATE"), sql(DB, read), sql(DB, "SELECT pg_sleep(0.02)"), observe(1)
    assert_same(app, stage, [1, 2, 3], together(helper(DB, *work), n=3))


@overlapping
def test_the_words_of_a_value_are_no_lock(app, stage):
    inner = nested("on_pool", helper(DB, insert(DB, "length('ready for update')")))
    assert_same(app, stage, [1, 16], helper(DB, sql(DB, "SELECT FROM locks FOR UPDATE"), inner, insert(DB, 1)))


@in_blocks
def test_helpers_at_the_same_time_keep_a_tenant_of_the_session(app, stage):
    def for_tenant(n):
        work = sql(DB, "SELECT pg_sleep(0.02)"), observe(10 * n)
        return helper(DB, sql(DB, f"SET shop.tenant = {n}"), *work, sql(DB, "RESET shop.tenant"))

    assert_same(app, stage, [11, 22], together(for_tenant(1), for_tenant(2)))


@pytest.mark.only("node")
def test_a_text_with_several_statements_is_a_helper(app, stage):
    assert_same(app, stage, [11, 20], sql(DB, f"{become(1)['text']}; {observe(10)['text']}"), observe(20))


@pytest.mark.only("go:pgx")
def test_a_batch_on_the_pool_is_a_helper(app, stage):
    batch = {"op": "batch", "db": DB, "text": f"{SETTERS['set_config'].format(1)}; {observe(10)['text']}"}
    assert_same(app, stage, [11, 20], batch, observe(20))


@pytest.mark.only("go", "node:drizzle")
def test_a_helper_that_another_one_opens_on_the_pool_has_its_own_settings(app, stage):
    inner = nested("on_pool", observe(20), helper(DB, observe(30)))
    assert_same(app, stage, [11, 20, 30], helper(DB, become(1), inner, observe(10)))


@overlapping
def test_the_pool_is_no_part_of_an_open_helper(app, stage):
    beside = nested("on_pool", observe(20)), nested("on_pool", observe(30))
    admin = helper(DB, become(1), beside[0], observe(10))
    reader = helper(DB, become(2), beside[1], sql(DB, f"SELECT must({TENANT} = 2)"), RAISE, readOnly=True)
    assert_same(app, stage, [11, 20, 30], admin, caught(reader))


with_connections = pytest.mark.only("go:gorm", "go:sql", "node")


@with_connections
def test_connections_at_the_same_time_keep_their_tenants(app, stage):
    meet = stage.visit(threading.Barrier(2, timeout=LIMIT).wait)

    def for_tenant(n):
        work = meet, observe(10 * n), nested("on_pool", observe(100 * n)), meet
        return nested("connection", sql(DB, f"SET shop.tenant = {n}"), *work, sql(DB, "RESET shop.tenant"))

    assert_same(app, stage, [11, 22, 30, 100, 200], together(for_tenant(1), for_tenant(2)), observe(30))


@with_connections
def test_no_rollback_brings_the_tenant_of_a_connection_back(app, stage):
    failing = caught(atomic(sql(DB, "RESET shop.tenant"), RAISE))
    with fails("has changed a setting"):
        app.run(once(nested("connection", sql(DB, "SET shop.tenant = 1"), failing), observe(10)))
    expect(app, stage, [])


@with_connections
@pytest.mark.parametrize("key", ["7", "-7", "-7, -8"])
def test_a_session_lock_guards_its_work_until_the_commit(app, stage, key):
    lock, unlock = (sql(DB, f"SELECT pg_advisory_{verb}({key})") for verb in ("lock", "unlock"))
    guarded = nested("connection", lock, insert(DB, "(SELECT count(*) + 1 FROM notes)"), unlock)
    for request in guarded, once(guarded, guarded, sql("orders", "SELECT pg_sleep(0.05)")):
        app.run(together(request, n=3))
        expect(app, stage, list(range(1, 4 if request is guarded else 7)))


@pytest.mark.packages
@pytest.mark.parametrize("function", ["pg_advisory_lock", "hold"])
def test_a_session_lock_does_not_stay_in_the_pool(app, stage, function):
    stage.direct[DB].execute("CREATE OR REPLACE FUNCTION hold(key int) RETURNS text RETURN pg_advisory_lock(key)::text")
    lock, unlock = (sql(DB, f"SELECT {name}(7)") for name in (function, "pg_advisory_unlock"))
    work = lock, caught(insert(DB, -1)), caught(unlock)
    if app.name in ("go:gorm", "go:sql") or app.client == "node":
        work = [nested("connection", *work)]
        app.run(*work)
        expect(app, stage, [])
    with pytest.raises(AssertionError):
        in_a_service(app, stage, *work)
    expect(app, stage, [])


def test_a_second_call_needs_a_declaration(app, stage):
    def reserve(headers, body):
        with stage.connect("third") as third:
            try:
                branch = value(third, "SELECT pactum.join(%s)", headers["pactum-context"])
            except psycopg.Error as error:
                refusals.append(str(error))
                third.rollback()
                return 500, {}
            third.execute(json.loads(body)[0]["text"])
        return 200, {"pactum-enlisted": branch}

    refusals, url = [], WebServer(reserve).url
    with fails("500"):
        app.run(atomic(call(url, insert(DB, 1)), call(url, sql(DB, "UPDATE notes SET n = 2"))))
    assert "pactum.begin_separate()" in refusals[0]
    app.run(atomic(*(call(url, insert(DB, n)) for n in (3, 4)), separateBranches=True))
    stage.expect(third=[3, 4])

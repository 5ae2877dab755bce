"""Tests the ways in which Hibernate keeps tenants apart. Tenants.java sets them up for the database `stock`.

Each request runs under Spring's own transaction manager first, and must then give the same result with Pactum.
"""

import json
import threading
from contextlib import closing

import pytest
from clients import Driver
from kit import LIMIT
from kit.sql import value
from steps import RAISE, atomic, caught, fails, helper, hook, insert, once, plain, sql, together

pytestmark = [pytest.mark.only("spring:jpa"), pytest.mark.postgres]

TENANTS = {"seven": 7, "eight": 8}
LIST = {"op": "list", "db": "stock"}
FORMS = {
    "without Pactum": lambda *steps: plain("stock", *steps),
    "a method": once,
    "two databases": lambda *steps: once(sql("orders", "SELECT 1"), *steps),
    "the template": lambda *steps: atomic(*steps, name="sale"),
}


def as_tenant(name, *steps):
    return {"op": "tenant", "name": name, "steps": steps}


def persist(n):
    return {"op": "persist", "db": "stock", "n": n}


def in_view(*steps):
    return {"op": "in_view", "db": "stock", "steps": steps}


@pytest.fixture(scope="module")
def schemas(stage):
    for name in TENANTS:
        stage.server.psql(f"CREATE ROLE {name} LOGIN PASSWORD 'secret' IN ROLE me")
        stage.direct["stock"].execute(f"CREATE SCHEMA {name} CREATE TABLE notes (id serial PRIMARY KEY, n int)")


@pytest.fixture(scope="module", params=["schema", "login", "provider"])
def shop(request, variant, stage, schemas):
    with Driver(variant, stage, TENANTS=request.param) as started:
        yield started


def take_rows(stage):
    stage.expect()
    return [
        sorted(n for (n,) in stage.direct["stock"].execute(f"DELETE FROM {it}.notes RETURNING n")) for it in TENANTS
    ]


def assert_clean_pool(shop, stage):
    """All eight connections must be there, and have no tenant."""
    meet = stage.visit(threading.Barrier(8, timeout=LIMIT).wait)
    shop.run(together(once(sql("stock", "SELECT public.must(current_schema() = 'public')"), meet), n=8))
    unbound = sql("stock", "SELECT public.must(current_schema() = 'public')")
    shop.run(together(unbound, n=32))


@pytest.mark.parametrize("request_scope", [lambda step: step, in_view], ids=["no view", "open-in-view"])
def test_each_tenant_has_its_own_rows(shop, stage, request_scope):
    for form in FORMS.values():
        for name, n in TENANTS.items():
            work = form(insert("stock", n), persist(10 * n)), caught(form(persist(1), LIST, RAISE))
            shop.run(*(as_tenant(name, request_scope(step)) for step in work))
        for name, n in list(TENANTS.items()) * 5:
            assert sorted(shop.run(as_tenant(name, request_scope(form(LIST))))) == [str(n), str(10 * n)]
        assert take_rows(stage) == [[7, 70], [8, 80]]
        assert_clean_pool(shop, stage)


def test_a_called_service_chooses_its_tenant_after_the_filter(shop, stage):
    with closing(stage.connect("fourth")) as root:
        context = value(root, "SELECT pactum.begin()")
        mixed = (as_tenant(name, helper("stock", persist(n))) for name, n in TENANTS.items())
        assert shop.join(context, *mixed).status == 500
        assert shop.join(context, *(as_tenant(name, LIST) for name in TENANTS)).status == 500

        response = shop.join(context, as_tenant("eight", helper("stock", persist(8)), helper("stock", LIST)))
        assert json.loads(response.text).get("notes") == ["8"], shop.printed()[-9000:]
        value(root, "SELECT pactum.include(%s)", response.headers["pactum-enlisted"])
        root.commit()
    assert take_rows(stage) == [[], [8]]
    assert_clean_pool(shop, stage)


@pytest.mark.parametrize("shop", ["provider"], indirect=True)
def test_a_provider_that_fails_after_the_commit_does_not_hide_it(shop, stage):
    def end_sessions():
        stage.direct["stock"].execute(
            "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity "
            "WHERE datname = 'stock' AND application_name LIKE 'PostgreSQL JDBC%'"
        )

    shop.run(as_tenant("seven", in_view(once(persist(7), hook(stage.visit(end_sessions))))))
    assert "could not give back the connection" in shop.printed()
    assert take_rows(stage) == [[7], []]


def test_a_pool_without_auto_commit_works(variant, stage):
    with Driver(variant, stage, NO_AUTO_COMMIT="true") as app:
        app.run(once(insert("orders", 1), persist(2)), caught(once(persist(3), LIST, RAISE)))
    stage.expect([1], [2])


def test_the_result_of_a_key_stays_with_its_tenant(shop):
    sale = atomic(key=f"tenants {shop.port}", request="lamp", text="for seven")
    assert shop.run(as_tenant("seven", sale, sale)) == ["for seven"] * 2
    with fails("KeyReused"):
        shop.run(as_tenant("eight", sale))


def test_an_initializer_runs(variant, stage):
    stage.direct["stock"].execute("INSERT INTO notes (n) VALUES (7), (8)")
    with Driver(variant, stage, TENANTS="filter") as app:
        for form in FORMS.values():
            assert app.run(*(as_tenant(name, form(LIST)) for name in TENANTS)) == ["7", "8"]
    stage.expect(stock=[7, 8])


@pytest.mark.parametrize(
    ("variables", "problem"),
    [({"TENANTS": "own_pool"}, "JpaUnit"), ({"FORGOTTEN": "true"}, "covers only one database")],
)
def test_what_cannot_work_is_refused_at_the_start(variant, stage, variables, problem):
    with pytest.raises(AssertionError, match=problem):
        Driver(variant, stage, **variables)

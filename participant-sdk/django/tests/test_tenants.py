"""Projects with tenants: backends that remember a schema, and stored responses."""

import json
import uuid
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from contextvars import ContextVar, copy_context
from datetime import UTC, datetime
from importlib import import_module, reload
from types import SimpleNamespace

import pytest
from django.contrib.auth.models import User
from django.db import DatabaseError, IntegrityError, connections, transaction
from django.db.backends.postgresql.base import DatabaseWrapper
from django.http import HttpResponse
from django.test import RequestFactory, override_settings
from django.utils.functional import SimpleLazyObject
from django_pgschemas import Schema, activate
from rest_framework.decorators import api_view
from rest_framework.test import force_authenticate
from shop.models import Row, names, write
from support import No, sql

from pactum_django import AtomicRequests, PactumMixin, atomic, call, idempotent, snapshot

BOTH = "default", "stock"
MODULES = {"tenants": "django_tenants.postgresql_backend.base", "pgschemas": "django_pgschemas.postgresql.base"}


@pytest.fixture(scope="module", autouse=True)
def schemas():
    for alias in BOTH:
        for schema in "ab":
            parent = f"FOREIGN KEY (parent_id) REFERENCES {schema}.shop_row INITIALLY DEFERRED"
            sql(alias, f"CREATE SCHEMA {schema} CREATE TABLE shop_row (LIKE public.shop_row INCLUDING ALL, {parent})")


@contextmanager
def backend(wrapper):
    """Both databases have this class, in each thread that connects meanwhile."""
    usual, create = {alias: connections[alias] for alias in BOTH}, connections.create_connection

    def create_connection(alias):
        return wrapper(dict(connections.settings[alias]), alias) if alias in BOTH else create(alias)

    with pytest.MonkeyPatch.context() as patch, ThreadPoolExecutor(1) as waiters:
        patch.setattr(connections, "create_connection", create_connection)
        patch.setattr("pactum_django.hooks._waiters", waiters)
        for alias in BOTH:
            del connections[alias]
        try:
            yield
        finally:
            for alias in BOTH:
                connections[alias].close()
                connections[alias] = usual[alias]
                sql(alias, "DELETE FROM a.shop_row; DELETE FROM b.shop_row")


@pytest.fixture(params=["tenants", "tenants limited", "tenants limited outside", "pgschemas limited"])
def library(request):
    """`limited` sends a SET only for a change. `outside` wraps Pactum's backend, instead of being wrapped."""
    name, *options = request.param.split()
    original = "pactum_django" if "outside" in options else "django.db.backends.postgresql"
    limits = dict.fromkeys(["TENANT_LIMIT_SET_CALLS", "PGSCHEMAS_LIMIT_SET_CALLS"], "limited" in options)
    with override_settings(ORIGINAL_BACKEND=original, **limits):
        theirs = reload(import_module(MODULES[name])).DatabaseWrapper
        with backend(theirs if "outside" in options else type("Wrapper", (PactumMixin, theirs), {})):
            yield
            select("public")


def select(schema):
    for alias in BOTH:
        if hasattr(connections[alias], "set_schema"):
            connections[alias].set_schema(schema)
        else:
            activate(Schema.create(schema))


def assert_rows(**expected):
    for alias in BOTH:
        found = {each: {name for (name,) in sql(alias, f"SELECT name FROM {each}.shop_row")} for each in expected}
        assert found == expected, alias


@pytest.mark.parametrize("owner", BOTH)
def test_a_caught_error_leaves_each_row_with_its_tenant(library, owner):
    with atomic(*BOTH):
        for schema in "ab":
            select(schema)
            with suppress(IntegrityError), transaction.atomic(owner):
                write("twice")
                write("twice")
            write(schema)
    assert_rows(a={"a"}, b={"b"})


def test_a_tenant_that_was_selected_in_a_failed_block_stays_selected(library):
    with atomic():
        select("a")
        with suppress(No), transaction.atomic():
            write("undone")
            select("b")
            write("undone")
            raise No
        write("b")
    assert_rows(a=set(), b={"b"})


@pytest.mark.parametrize(("used", "failing"), [(BOTH, "default"), (BOTH, "stock"), (["default"], "default")])
def test_a_failed_commit_leaves_the_tenant_selected(library, used, failing):
    select("a")
    write("a")
    select("b")
    with pytest.raises(DatabaseError), atomic(*used):
        write("undone", *used)
        write("orphan", failing, parent_id=-1)
    write("b")
    assert_rows(a={"a"}, b={"b"})


@pytest.mark.parametrize("outer", [nullcontext(), atomic(), transaction.atomic()])
@pytest.mark.parametrize("block", [snapshot(*BOTH), atomic(*BOTH)])
def test_a_block_that_only_reads_leaves_the_tenant_selected(library, outer, block):
    select("a")
    write("a")
    with outer:
        names("default")
        select("b")
        with block:
            assert names("default") == names("stock") == set()
        write("b")
    assert_rows(a={"a"}, b={"b"})


def test_a_backend_sees_each_step_of_a_block_on_another_database():
    steps = []

    def noting(name):
        def method(self, *arguments):
            steps.append((self.alias, name))
            return getattr(DatabaseWrapper, name)(self, *arguments)

        return method

    expected = ["savepoint", "savepoint_rollback", "savepoint_commit", "commit", "rollback"]
    theirs = type("Noting", (DatabaseWrapper,), {name: noting(name) for name in expected})
    with backend(type("Wrapper", (PactumMixin, theirs), {})), pytest.raises(DatabaseError), atomic(*BOTH):
        with suppress(No), transaction.atomic():
            write("undone")
            raise No
        write("orphan", "stock", parent_id=-1)
    assert [name for alias, name in steps if alias == "stock"] == expected


def test_a_backend_sets_up_each_transaction_around_a_snapshot():
    class Local(DatabaseWrapper):
        def _set_autocommit(self, autocommit):
            super()._set_autocommit(autocommit)
            if not autocommit:
                self.cursor().execute("SET LOCAL search_path = b")

    write("public")
    with backend(type("Wrapper", (PactumMixin, Local), {})):
        with atomic():
            names("default")
            with snapshot(*BOTH):
                assert names("default") == names("stock") == set()
            write("b")
        assert_rows(b={"b"})


def test_the_hook_of_a_called_service_runs_for_its_tenant(library):
    done = Future()

    def view(request):
        middleware.process_view(request, view)
        write("view")
        transaction.on_commit(lambda: done.set_result(write("hook")))
        return HttpResponse()

    def serve(headers):
        select("b")
        response = middleware(RequestFactory().post("/", headers={"Authorization": "ours", **headers}))
        connections.close_all()
        response.history = []
        return response

    middleware = AtomicRequests(view)
    with ThreadPoolExecutor(1) as service, atomic():
        call(lambda headers: service.submit(serve, headers).result())
    done.result(60)
    assert_rows(b={"view", "hook"}, public=set())


def new_order(_):
    return HttpResponse(str(uuid.uuid4()))


def post(view, key, prepare):
    """Each request has a new trace id, token and basket. `prepare` is the middleware, and may return a block."""
    new = uuid.uuid4()
    headers = dict.fromkeys(["Traceparent", "X-Request-Id", "X-Shop-Token", "X-Of-Some-Proxy"], str(new))
    request = RequestFactory().post("/", headers={"Idempotency-Key": key, "Cookie": f"sessionid={new}", **headers})
    request.user, request.session, request.id = User(pk=1), {"seen": str(new)}, new
    request.access_token = request.basket = Row(pk=new.int)

    def run():
        with prepare(request) or nullcontext():
            return view(request)

    return copy_context().run(run)


def assert_apart(prepare, view):
    key = str(uuid.uuid4())
    first, other, again = [post(view, key, lambda request, name=name: prepare(request, name)) for name in "aba"]
    assert [each.status_code for each in (first, other, again)] == [200, 422, 200]
    assert again.content == first.content and set(again.headers) - set(first.headers) == {"Idempotent-Replayed"}


def test_a_response_stays_in_its_schema(library):
    assert_apart(lambda _, name: select(name), idempotent(new_order))


def setting(name, value):
    stack = ExitStack()
    sql("default", f"SET {name} = {value}")
    stack.callback(sql, "default", f"RESET {name}")
    return stack


def by_router(_, name):
    router = SimpleNamespace(db_for_write=lambda _: {"a": "stock", "b": "third"}[name])
    return override_settings(DATABASE_ROUTERS=[router])


def by_variable(_, name):
    ContextVar("current_tenant").set(name)


WAYS = {
    "header": lambda request, name: request.META.update(HTTP_X_TENANT_ID=name),
    "attribute": lambda request, name: setattr(request, "tenant", SimpleNamespace(slug=name, loaded=uuid.uuid4())),
    "lazy row": lambda request, name: setattr(request, "org", SimpleLazyObject(lambda: Row(pk=ord(name)))),
    "search_path": lambda _, name: setting("search_path", name),
    "router": by_router,
    "variable": by_variable,
}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("view", [idempotent(new_order), api_view(["POST"])(idempotent(new_order, scope=lambda _: 1))])
def test_a_response_stays_with_its_tenant(way, view):
    def prepare(request, name):
        force_authenticate(request, request.user)
        return WAYS[way](request, name)

    assert_apart(prepare, view)


def test_a_refreshed_token_counts_by_its_tenant():
    def prepare(request, name):
        request.META["HTTP_AUTHORIZATION"] = f"Bearer {uuid.uuid4()}"
        force_authenticate(request, request.user, SimpleNamespace(payload={"org_id": name, "jti": uuid.uuid4()}))

    assert_apart(prepare, api_view(["POST"])(idempotent(new_order)))


def test_users_with_the_same_number_are_told_apart():
    def prepare(request, name):
        request.user = User.from_db("default", ["id", "date_joined"], [1, datetime.fromtimestamp(ord(name), UTC)])

    assert_apart(prepare, idempotent(new_order))


@pytest.mark.parametrize("rule", ["current_setting('my.clinic')", "a.clinic()"])
def test_a_response_stays_with_the_setting_of_a_policy(rule):
    with atomic():
        sql(
            "default", "CREATE FUNCTION a.clinic() RETURNS text LANGUAGE sql AS $$SELECT current_setting('my.clinic')$$"
        )
        sql("default", f"CREATE POLICY own ON a.shop_row USING (name = {rule})")
        assert_apart(lambda _, name: setting("my.clinic", name), idempotent(new_order))
        transaction.set_rollback(True)


def test_a_project_can_name_the_tenant_itself():
    def prepare(request, name):
        request.META.update(HTTP_X_CLINIC=name, HTTP_X_TEAM=str(uuid.uuid4()))

    assert_apart(prepare, idempotent(tenant=lambda request: request.headers["X-Clinic"])(new_order))


def test_what_other_requests_change_does_not_refuse_a_repetition():
    def prepare(request):
        new = uuid.uuid4()
        request.session["last_project_id"] = request.COOKIES["last_store"] = str(new)
        request.visit = Row(pk=new.int)

    view = idempotent(new_order)
    assert post(view, "changed", prepare).content == post(view, "changed", prepare).content


def test_a_variable_with_its_default_is_like_one_that_was_never_set():
    def reset(_):
        ContextVar("tenant", default="public").set("public")

    view = idempotent(new_order)
    assert post(view, "default", reset).content == post(view, "default", lambda _: None).content


def test_keys_keep_their_released_form():
    view = idempotent(new_order)
    first = post(view, "released", lambda request: WAYS["header"](request, "a"))
    where = "WHERE consumer = 'request:user 1' AND id = 'released'"
    ((stored,),) = sql("default", f"SELECT result FROM pactum_participant.inbox {where}")
    assert set(json.loads(stored)) == {"status", "headers", "body"}
    sql("default", f"UPDATE pactum_participant.inbox SET result = result::jsonb #- '{{headers,Pactum-Tenant}}' {where}")
    assert post(view, "released", lambda request: WAYS["header"](request, "a")).content == first.content

"""Projects with tenants: backends that remember a schema, and stored responses."""

import time
import uuid
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, nullcontext, suppress
from importlib import import_module, reload

import pytest
from django.conf import settings
from django.contrib.auth.models import User
from django.core.exceptions import ImproperlyConfigured
from django.db import DatabaseError, IntegrityError, connections, transaction
from django.db.backends.postgresql.base import DatabaseWrapper
from django.http import HttpResponse
from django.test import RequestFactory, override_settings
from django_pgschemas import Schema, activate
from kit import side_by_side
from shop.models import names, write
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
    with ThreadPoolExecutor(1) as service, atomic(separate_branches=True):
        call(lambda headers: service.submit(serve, headers).result())
    done.result(60)
    assert_rows(b={"view", "hook"}, public=set())


def setting(alias):
    return sql(alias, "SELECT coalesce(current_setting('my.role', true), '')")[0][0]


def as_admin(alias, savepoint=True):
    with transaction.atomic(alias, savepoint):
        sql(alias, "SET LOCAL my.role = 'admin'")
        with transaction.atomic(alias):
            sql(alias, "SELECT set_config('my.role', 'owner', true)")
        write(setting(alias), alias)


@pytest.mark.parametrize("block", [nullcontext(), atomic("third"), atomic("third", timeout=30)])
@pytest.mark.parametrize("savepoint", [True, False])
def test_the_local_settings_of_a_helper_end_with_it(block, savepoint):
    with block:
        for alias in BOTH:
            as_admin(alias, savepoint)
            assert setting(alias) == ""
    assert names("default") == names("stock") == {"owner"}


def test_a_key_leaves_the_helpers_of_its_view_as_they_are():
    @idempotent(tenant=clinic)
    def view(_):
        as_admin("default")
        return HttpResponse(setting("default"))

    assert post(view, str(uuid.uuid4()), "north").content == b""


@pytest.mark.parametrize("block", [transaction.atomic("stock"), atomic(*BOTH)])
def test_a_block_inside_one_on_its_database_is_a_savepoint(block):
    with block:
        as_admin("stock")
        assert setting("stock") == "owner"


def test_a_tenant_that_a_helper_selects_stays_selected(library):
    select("a")
    with atomic("third"):
        with transaction.atomic():
            sql("default", "SET LOCAL search_path = public")
            select("b")
            sql("default", "SELECT 1")
        write("b")
    assert_rows(a=set(), b={"b"})


def new_order(_):
    return HttpResponse(str(uuid.uuid4()))


def clinic(request):
    return request.headers["X-Clinic"]


def post(view, key, name, body=""):
    request = RequestFactory().post("/", body, "text/plain", headers={"Idempotency-Key": key, "X-Clinic": name})
    request.user = User(pk=1)
    return view(request)


@pytest.mark.parametrize("body", ["", "another request"])
@pytest.mark.parametrize(("stated", "options"), [("test_tenants.clinic", {}), (None, {"tenant": clinic})])
def test_each_tenant_has_its_own_keys(stated, options, body):
    view, key = idempotent(**options)(new_order), str(uuid.uuid4())
    with override_settings(PACTUM_TENANT=stated):
        answers = [post(view, key, *each) for each in [("north",), ("south", body)] * 2]
        assert post(view, key, "south", "a third request").status_code == 422
    assert [each.status_code for each in answers] == [200] * 4
    north, south, *again = (each.content for each in answers)
    assert north != south and again == [north, south]
    assert set(answers[3].headers) - set(answers[1].headers) == {"Idempotent-Replayed"}


def test_tenants_may_send_one_key_at_once():
    view, key = idempotent(tenant=clinic)(lambda request: time.sleep(0.1) or new_order(request)), str(uuid.uuid4())

    def send(name):
        try:
            return name, post(view, key, name).content
        finally:
            connections.close_all()

    answers = set(side_by_side(6, send, ["north", "south", "east"] * 2))
    assert len(answers) == len({uuid.UUID(content.decode()) for _, content in answers}) == 3


def test_a_key_outlasts_that_of_another_tenant():
    long, key = idempotent(tenant=clinic)(new_order), str(uuid.uuid4())
    post(idempotent(tenant=clinic, keep=1)(new_order), key, "north")
    first = post(long, key, "south")
    time.sleep(1.1)
    assert post(long, key, "south").content == first.content


def test_a_site_must_state_its_tenant():
    with override_settings():
        del settings.PACTUM_TENANT
        with pytest.raises(ImproperlyConfigured, match="PACTUM_TENANT"):
            idempotent(new_order)
    with pytest.raises(TypeError, match="A tenant must be"):
        post(idempotent(tenant=lambda _: object())(new_order), "no tenant", "north")

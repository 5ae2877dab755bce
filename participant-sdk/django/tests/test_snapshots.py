"""Reads of several databases at one moment."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, nullcontext, suppress
from importlib.util import find_spec
from uuid import uuid4

import pytest
from django.core.exceptions import ImproperlyConfigured
from django.db import Error, InternalError, OperationalError, ProgrammingError, connections, transaction
from django.db.transaction import TransactionManagementError
from django.http import StreamingHttpResponse
from django.template.response import SimpleTemplateResponse
from django.test import Client
from shop.models import Row, names, write
from support import No, rows, sql

from pactum_django import atomic, snapshot

both = snapshot("default", "stock")
OUTER = [atomic(), transaction.atomic()]


def commit(name):
    try:
        atomic("default", "stock")(write)(name)
    finally:
        connections.close_all()


def commit_elsewhere(name):
    with ThreadPoolExecutor(1) as threads:
        threads.submit(commit, name).result()


@pytest.fixture
def configure(monkeypatch):
    def change(alias, **settings):
        connections[alias].close()
        for key, value in settings.items():
            monkeypatch.setitem(connections[alias].settings_dict, key, value)

    yield change
    connections.close_all()
    for each in connections.all():
        each.close_pool()


def test_the_databases_agree_during_commits():
    stop, seen = threading.Event(), set()

    def work():
        while not stop.is_set():
            atomic("default", "stock")(write)(uuid4().hex)
        connections.close_all()

    with ThreadPoolExecutor(2) as threads:
        writers = [threads.submit(work) for _ in range(2)]
        try:
            while len(seen) < 15 and not any(each.done() for each in writers):
                seen.add(len(both(rows)()))
        finally:
            stop.set()
        for each in writers:
            each.result()


@pytest.mark.parametrize("options", [{}, {"server_side_binding": True, "pool": {"min_size": 1, "max_size": 2}}])
def test_it_keeps_its_moment_and_only_reads(options, configure):
    if options and not find_spec("psycopg"):
        pytest.skip("needs psycopg 3")
    configure("default", OPTIONS=options)
    commit("before")
    with both:
        commit_elsewhere("after")
        with pytest.raises(InternalError, match="read-only"), transaction.atomic():
            write("no")
        with snapshot("stock"), transaction.atomic("stock"):
            assert [row.name for row in Row.objects.using("stock").iterator(1)] == ["before"]
        assert rows() == {"before"}
        write("independent", "log")
    assert rows() == {"before", "after"}


def test_strict_names(configure):
    commit("one")
    configure("stock", GATEWAY=connections["stock"].settings_dict["GATEWAY"] | {"dbname": "stock_strict"})
    assert both(rows)() == snapshot("stock", "default")(rows)() == {"one"}


@pytest.mark.parametrize("atomic_requests", [[], ["default", "stock"]])
def test_a_view_reads_before_it_and_writes_after_it(atomic_requests, configure):
    for alias in atomic_requests:
        configure(alias, ATOMIC_REQUESTS=True)
    for status in (200, 500):
        assert Client().post(f"/report/{status}").status_code == status
    assert rows() == {"0 rows"}


@pytest.mark.parametrize("outer", OUTER)
def test_the_outer_blocks_go_on(outer):
    commit("a")
    hooks = []
    with outer:
        with suppress(No), transaction.atomic():
            rows()
            with both:
                next(abandoned := Row.objects.iterator(1))
                transaction.on_commit(lambda: hooks.append("dropped"))
            with pytest.raises(Error, match="closed"):
                next(abandoned)
            both(rows)()
            raise No
        with both:
            transaction.on_commit(lambda: hooks.append("kept"))
        write("b")
        assert not hooks
    assert rows() == {"a", "b"} and hooks == ["kept"]


@pytest.mark.parametrize("outer", OUTER)
@pytest.mark.parametrize(
    "work",
    [
        lambda: write("two"),
        lambda: sql("default", "SELECT pg_advisory_xact_lock(1)"),
        lambda: sql("default", "SET LOCAL app.tenant = 1"),
        lambda: connections["default"].cursor().cursor.execute("DELETE FROM shop_row"),
        lambda: (each := Row.objects.iterator(1), next(each)),
    ],
)
def test_it_is_refused_after_work_that_it_would_end(outer, work):
    write("one")
    with outer:
        kept = work()
        with pytest.raises(TransactionManagementError, match="open transaction"):
            both(rows)()
        del kept
        transaction.set_rollback(True)
    assert names("default") == {"one"}


@pytest.mark.parametrize("outer", [nullcontext(), *OUTER])
@pytest.mark.parametrize(
    "harm",
    [
        lambda: sql("default", "SELECT pg_terminate_backend(pg_backend_pid())"),
        lambda: connections["default"].close(),
        lambda: connections["default"].connection.commit(),
    ],
)
def test_no_read_follows_the_end_of_its_transaction(outer, harm):
    with pytest.raises((OperationalError, TransactionManagementError), match="snapshot"), ExitStack() as stack:
        stack.enter_context(outer)
        rows()
        stack.enter_context(both)
        with suppress(Error):
            harm()
        with pytest.raises(Error):
            names("default")
    assert both(rows)() == set()


def test_what_would_leave_it_is_refused():
    with both:
        for wrong in [
            lambda: names("third"),
            lambda: names("plain"),
            lambda: sql("default", "COMMIT AND CHAIN"),
            transaction.commit,
            snapshot("third")(rows),
            atomic(rows),
        ]:
            with pytest.raises(TransactionManagementError):
                wrong()
    for lazy in [Row.objects.all, Row.objects.iterator, StreamingHttpResponse, lambda: SimpleTemplateResponse("page")]:
        with pytest.raises(TypeError, match="after the snapshot"):
            both(lazy)()
    with pytest.raises(ImproperlyConfigured, match="ENGINE"):
        snapshot("default", "plain")(rows)()


def test_it_needs_the_role(configure):
    configure("default", USER="guest")
    with transaction.atomic():
        with pytest.raises(ProgrammingError, match="pactum_snapshots"):
            both(rows)()
        assert sql("default", "SELECT 1") == [(1,)]

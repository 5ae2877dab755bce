"""What a program sees while a database commits late."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, nullcontext, suppress

import httpx
import pytest
from django.core.exceptions import ImproperlyConfigured
from django.core.signals import request_finished, request_started
from django.db import NotSupportedError, close_old_connections, connections, transaction
from django.test import Client, override_settings
from shop.models import Row, names, write
from support import No, rows, sql

from pactum_django import Aborted, atomic, branches, call, gateway
from pactum_django.backend import current


@contextmanager
def request():
    request_started.send(None)
    try:
        yield
    finally:
        request_finished.send(None)


@contextmanager
def half_committed(stalls, *aliases):
    """A transaction in these databases is decided. `stock` does not commit, nor do those that are named before it."""
    with stalls.impatient(), stalls.held("stock"):
        with request(), atomic(*aliases):
            write("late", *aliases)
        stalls.wait_until_held("stock")
        yield


@pytest.fixture
def waits(monkeypatch):
    """Where the package has waited, and after which databases."""
    found, catch_up = [], gateway.catch_up

    def noted(database, seen):
        found.append((database.alias, *sorted(name.replace("orders", "default") for name in seen)))
        return catch_up(database, seen)

    monkeypatch.setattr(gateway, "catch_up", noted)
    return found


def test_only_a_turn_to_another_database_waits(waits):
    names("stock")
    waits.clear()
    with request(), atomic():
        write("one", "default", "log")
        names("default")
    assert waits == []
    with request(), atomic():
        for alias in "default", "stock", "stock", "third", "stock", "default":
            with transaction.atomic():
                names(alias)
    assert waits == [
        ("stock", "default"),
        ("third", "default", "stock"),
        ("stock", "third"),
        ("default", "stock", "third"),
    ]


def test_only_the_outermost_block_can_decline_the_rule_and_only_until_its_end(waits):
    with request():
        waits.clear()
        with atomic(waiting_rule=False), atomic():
            write("one", "default", "stock")
            names("default")
        assert waits == []
        assert names("stock") == {"one"}
        assert waits == [("stock", "default")]

    # None is what a missing setting gives.
    for outer in atomic, transaction.atomic, lambda: atomic(waiting_rule=None):
        waits.clear()
        with request(), outer(), atomic(waiting_rule=False):
            names("default")
            names("stock")
        assert waits == [("stock", "default")]


def test_each_chunk_of_an_iterator_counts_as_a_use(waits):
    write("one")
    write("two")
    with request(), atomic():
        waits.clear()
        for _ in Row.objects.select_for_update().iterator(1):
            names("stock")
    assert waits.count(("stock", "default")) == 2


@pytest.mark.parametrize("named", [[], ["stock", "default"], ["default", "stock"]])
@pytest.mark.parametrize("outer", [lambda function: function, atomic])
def test_the_wait_comes_before_the_snapshot(stalls, named, outer):
    def commit():
        atomic("stock", "default")(write)("late")
        connections.close_all()

    @outer
    @atomic(*named)
    def read(has_read):
        transaction.on_commit(connections.close_all)
        sql("stock", "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        first = names("default")
        has_read.set()
        return first, names("stock")

    with ThreadPoolExecutor() as threads, stalls.held("stock"):
        threads.submit(commit)
        stalls.wait_until_held("stock")
        reader = threads.submit(read, has_read := threading.Event())
        has_read.wait(60)
        with pytest.raises(TimeoutError):
            reader.result(0.1)
    assert reader.result() == ({"late"}, {"late"})


def test_an_outage_stops_no_request_that_has_seen_nothing_of_it(stalls):
    with half_committed(stalls, "default", "third", "stock"), request(), atomic():
        write("other", "default", "third")
        assert names("default") == names("third") == {"other"}


def test_after_the_limit_a_page_reads_and_a_write_has_no_effect(stalls):
    with half_committed(stalls, "stock", "default"):
        for block in (
            nullcontext(),
            transaction.atomic(),
            transaction.atomic("stock"),
            atomic(),
            atomic("default", "stock"),
        ):
            with request(), block:
                assert (names("default"), names("stock")) == ({"late"}, set())
            for alias in "default", "stock":
                with request(), pytest.raises(Aborted, match="stock is behind: the branch pactum:"), block:
                    write(f"{names('default')} {names('stock')}", alias)
        with request(), pytest.raises(Aborted), atomic("default", "stock"):
            sql("default", "GRANT SELECT ON shop_row TO guest")
            names("stock")


def test_a_worker_stays_behind_in_that_database_until_its_next_job(stalls):
    with half_committed(stalls, "stock", "default"):
        names("default")
        for _ in range(2):
            with pytest.raises(Aborted), atomic():
                write("of a batch", "stock")
        write("failed", "default")
        assert names("stock") == set()
        close_old_connections()
        write("next job", "stock")


def test_a_service_and_its_caller_wait_for_what_the_other_has_seen(waits):
    def serve(headers):
        response = Client().post("/view/one/200", headers=headers | {"Authorization": "ours"})
        response.history = []
        connections.close_all()
        return response

    with ThreadPoolExecutor() as threads, request(), atomic("third"):
        names("third")
        call(lambda headers: threads.submit(serve, headers).result())
        names("third")
        transaction.set_rollback(True)
    assert waits == [("default", "third?"), ("stock", "default", "third?"), ("third", "default?", "stock?", "third?")]


@pytest.mark.parametrize("fails", [False, True])
def test_the_context_stands_for_a_service_that_names_nothing_until_the_end(waits, fails):
    def serve(headers):
        if fails:
            raise No
        return httpx.Response(200, headers={"pactum-enlisted": f"{1:016x}:far:{1:032x}:0"})

    with request():
        with atomic():
            with suppress(No):
                call(serve)
            names("default")
            assert waits == [("default", f"{current().branches.context}?")]
            transaction.set_rollback(True)
        names("stock")
    assert waits[1:] == [("stock", "default") if fails else ("stock", "default", "far?")]


@pytest.mark.parametrize(("used", "status"), [("third", 500), ("stock", 200)])
def test_a_service_waits_for_the_databases_of_a_caller_that_names_nothing(stalls, monkeypatch, used, status):
    def serve(context):
        headers = {"pactum-context": context, "Authorization": "ours"}
        response = Client(raise_request_exception=False).post("/view/one/200", headers=headers)
        connections.close_all()
        return response.status_code

    monkeypatch.setattr("shop.urls.write", lambda name: write(name, "stock"))
    caller = atomic(used, timeout=60, separate_branches=True)
    with half_committed(stalls, "stock", "third"), ThreadPoolExecutor() as threads, request(), caller:
        names(used)
        assert threads.submit(serve, current().branches.context).result() == status
        transaction.set_rollback(True)


def test_a_driver_that_is_busy_is_not_asked():
    write("one", "default")
    with atomic(), connections["stock"].cursor() as cursor:
        cursor.executemany("INSERT INTO shop_row (name) VALUES (%s)", ([row.name] for row in Row.objects.iterator()))
    with atomic():
        names("default")
        with getattr(connections["default"].connection, "pipeline", nullcontext)():
            write("two", "stock")
            connections["default"].cursor().execute("INSERT INTO shop_row (name) VALUES ('two')")
    assert rows() == {"one", "two"}


def test_a_hook_runs_when_all_rows_are_visible(stalls):
    found, has_run = [], threading.Event()
    with stalls.impatient():
        with stalls.held("stock"), atomic():
            write("late")
            transaction.on_commit(lambda: (found.append(rows()), has_run.set()))
        assert has_run.wait(60) and found == [{"late"}]


def test_a_job_queue_notifies_and_its_worker_waits(waits):
    @atomic
    def enqueue():
        write("job", "stock", "third", "default")
        sql("default", "NOTIFY jobs")

    with pytest.raises(NotSupportedError, match="PACTUM_JOB_QUEUE"):
        enqueue()
    with override_settings(PACTUM_JOB_QUEUE="default"):
        enqueue()
        assert rows() == {"job"}
        names("stock")
        waits.clear()
        names("stock")
    assert waits == [("stock", "default")]


@pytest.mark.parametrize("call", ['"pactum_participant"."publish"', "publish"])
def test_a_message_names_its_branch_however_it_was_published(call):
    with atomic("stock"):
        sql("default", "SET LOCAL search_path = pactum_participant, public")
        with transaction.atomic():
            sql("default", f"SELECT {call}('shop', 'early', 'one'::text)")
        write("one")
    take = "DELETE FROM pactum_participant.outbox WHERE topic = 'early' RETURNING branch LIKE 'pactum:%'"
    assert sql("default", take) == [(True,)]


def test_a_deadlock_of_hidden_locks_cannot_last(monkeypatch):
    monkeypatch.setattr(branches, "_LIMIT_WAITS", branches._LIMIT_WAITS.replace("30s", "10ms"))
    sql("stock", "CREATE FUNCTION take() RETURNS void LANGUAGE sql AS 'SELECT pg_advisory_xact_lock(9)'")
    with closing(connections["stock"].copy()) as other:
        other.cursor().execute("SELECT pg_advisory_lock(9)")
        with pytest.raises(Exception, match="lock timeout"), atomic():
            write("one", "default")
            sql("stock", "SELECT take()")


def test_a_gateway_without_the_call_is_refused_at_the_first_connection():
    database = connections["stock"].copy("old")
    database.settings_dict["GATEWAY"]["port"] = os.environ["SERVER_PORT"]
    for _ in range(2):
        with pytest.raises(ImproperlyConfigured, match="too old"):
            database.ensure_connection()

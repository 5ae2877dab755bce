"""Deadlocks, timeouts, lost connections and lost answers."""

import socket
import threading
import time
from contextlib import contextmanager, suppress
from unittest import mock

import pytest
from django.db import DatabaseError, OperationalError, connections, transaction
from kit import Proxy, side_by_side
from shop.models import write
from support import rows, sql

from pactum_django import Aborted, OutcomeUnknown, atomic, gateway, outcome


@pytest.mark.parametrize("named", [["default", "stock"], []])
def test_the_loser_of_a_deadlock_runs_again_although_it_catches_the_error(named):
    both, runs = threading.Barrier(2), []

    @atomic(*named, retries=5)
    def lock(first, second):
        runs.append(first)
        with suppress(DatabaseError), transaction.atomic():
            sql(first, "SELECT pg_advisory_xact_lock(1)")
            if runs.count(first) == 1:
                both.wait()
            sql(second, "SELECT pg_advisory_xact_lock(1)")
            write(first)
        transaction.on_commit(connections.close_all)

    side_by_side(2, lock, ["default", "stock"], ["stock", "default"])
    assert len(runs) >= 3 and rows() == {"default", "stock"}


def test_a_timeout_that_is_caught_still_aborts():
    with pytest.raises(OperationalError), atomic(timeout=1):
        write("late")
        with suppress(DatabaseError), transaction.atomic():
            sql("stock", "SELECT pg_sleep(600)")
    assert rows() == set()


@pytest.mark.parametrize("alias", ["default", "stock"])
@pytest.mark.parametrize("outer", [atomic(), transaction.atomic()])
@pytest.mark.parametrize("harm", ["COMMIT", "ROLLBACK", "SELECT pg_terminate_backend(pg_backend_pid())", None])
def test_nothing_commits_after_a_local_transaction_has_ended(alias, outer, harm):
    with pytest.raises(DatabaseError), outer:
        with atomic():
            write("before")
        with suppress(DatabaseError), transaction.atomic():
            sql(alias, harm) if harm else connections[alias].close()
        with suppress(DatabaseError), transaction.atomic():
            write("after", alias)
    assert rows() == set()


def test_a_session_lock_is_freed_although_its_unlock_comes_after_the_abort():
    sql("stock", "SELECT pg_advisory_lock(7)")
    with pytest.raises(OperationalError), atomic(timeout=1):
        try:
            sql("stock", "SELECT pg_sleep(600)")
        finally:
            with suppress(DatabaseError):
                sql("stock", "SELECT pg_advisory_unlock(7)")
    assert sql("stock", "SELECT 1 FROM pg_locks WHERE locktype = 'advisory' AND objid = 7") == []


def test_no_other_work_is_repeated_with_an_unlock():
    insert = "INSERT INTO shop_row (name) VALUES (random()) RETURNING id"
    sql("stock", f"CREATE FUNCTION work() RETURNS int LANGUAGE sql AS '{insert}'")
    with pytest.raises(DatabaseError), atomic():
        for each in ("1/0", "pg_advisory_unlock(1), work()", "pg_advisory_unlock(work())"):
            with suppress(DatabaseError):
                sql("stock", f"SELECT {each}")
    assert rows() == set()


def test_the_error_of_a_hook_repeats_nothing():
    @atomic(retries=3)
    def work():
        write("once")
        transaction.on_commit(lambda: 1 / 0, robust=True)
        transaction.on_commit(lambda: sql("stock", "DO $$BEGIN RAISE SQLSTATE '40001'; END$$"))

    with pytest.raises(OperationalError):
        work()
    assert rows() == {"once"}


@contextmanager
def commit_is_cut(arrives, stays_down=False):
    """The first COMMIT of the default database gets no answer."""
    address, cut = connections["default"].settings_dict["GATEWAY"], threading.Event()

    def cut_at_commit(_database, piece):
        if b"COMMIT" in piece and not cut.is_set():
            cut.set()
            if stays_down:
                proxy.targets = []
            proxy.cut()

    with Proxy(address["port"]) as proxy, mock.patch.dict(address, port=proxy.port):
        setattr(proxy, "before_answer" if arrives else "before_request", cut_at_commit)
        connections.close_all()
        try:
            yield
        finally:
            connections.close_all()
    assert cut.is_set()


@pytest.mark.parametrize("arrives", [True, False])
def test_after_a_lost_answer_the_work_is_done_once(arrives):
    runs, hooks = [], []

    @atomic(retries=1)
    def work():
        runs.append(str(len(runs)))
        write(runs[-1])
        transaction.on_commit(lambda: hooks.append(rows()))

    with commit_is_cut(arrives):
        work()
    assert hooks == [rows()] == [{"0" if arrives else "1"}]


def test_a_commit_that_did_not_arrive_is_an_abort():
    with commit_is_cut(arrives=False), pytest.raises(Aborted), atomic():
        write("one")
    assert rows() == set()


def test_an_unknown_outcome_is_not_repeated_and_has_a_receipt(monkeypatch):
    monkeypatch.setattr(gateway, "OUTCOME_WAIT", 0.1)
    with commit_is_cut(arrives=True, stays_down=True), pytest.raises(OutcomeUnknown) as raised:
        atomic(retries=3)(write)("one")
    assert outcome(raised.value.receipt, wait=60) == "committed" and rows() == {"one"}
    with commit_is_cut(arrives=True), pytest.raises(OutcomeUnknown):
        atomic(retries=3)(write)("local", "default")


@pytest.mark.parametrize(("answer", "advice"), [("forgotten", "key, send it again"), ("heuristic", "pactum tx show")])
def test_an_outcome_that_stays_unclear_repeats_neither_question_nor_work(answer, advice, monkeypatch):
    call, answers = gateway.call, [answer]
    monkeypatch.setattr(gateway, "call", lambda *given: answers.pop() if given[1] == "outcome" else call(*given))
    with commit_is_cut(arrives=True), pytest.raises(OutcomeUnknown, match=advice) as raised:
        atomic(retries=3)(write)("one")
    assert "Ask again" not in str(raised.value) and rows() == {"one"}


def outage(code):
    sql("default", f"DO $$BEGIN RAISE SQLSTATE '{code}' USING MESSAGE = 'stock is down: it does not answer'; END$$")


def test_work_is_not_repeated_in_an_outage():
    codes = ["57P03"]
    with pytest.raises(OperationalError, match="stock is down"):
        atomic(retries=3)(lambda: outage(codes.pop()))()


def test_a_stalled_commit_names_the_part_and_asks_no_more(monkeypatch):
    def stalled():
        with connections["default"].wrap_database_errors:
            raise connections["default"].Database.OperationalError("the decision log is down: it does not answer")

    with monkeypatch.context() as patch, pytest.raises(OutcomeUnknown, match="log is down") as raised:
        patch.setattr(connections["default"], "commit", stalled)
        patch.delattr(gateway, "ask_patiently")
        atomic()(write)("one")
    assert outcome(raised.value.receipt, wait=60) == "aborted"


def test_a_silent_gateway_does_not_prolong_the_wait_for_an_outcome(monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as silent, monkeypatch.context() as patch:
        address = {"port": silent.getsockname()[1], "connect_timeout": 30}
        patch.setitem(connections["default"].settings_dict, "GATEWAY", address)
        began = time.monotonic()
        assert outcome("receipt", wait=1) == "unknown"
        assert time.monotonic() - began < 20 and address["connect_timeout"] == 30

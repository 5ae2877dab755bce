"""Tests what the SDK reports to coordinators for operators to see.

That includes the hosts of the process and of its database, the notice that the process is shutting down, and the
reasons why a database cannot take part in transactions.
"""

import contextlib
import queue
import signal
import socket
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import grpc
import psycopg
import pytest
from conftest import Shop
from psycopg.conninfo import make_conninfo
from psycopg_pool import ConnectionPool
from stores import Folder
from support import PATIENCE, Coordinator, Database, Process, commit, copy_of_the_server, eventually

import pactum
from pactum import _fitness, _pings, _reports
from pactum.v1 import participants_pb2 as p
from pactum.v1.admin_pb2 import CONCERN_CRITICAL, CONCERN_NONE, CONCERN_WARNING, Waiting
from pactum.v1.reports_pb2 import (
    FAILURE_KIND_APPLICATION,
    FAILURE_KIND_PACTUM,
    REPORT_KIND_DATABASE,
    REPORT_KIND_MESSAGES,
    ReportRequest,
)
from pactum.v1.transactions_pb2 import Welcome

WORKER = """
import multiprocessing, os, select, sys, pactum

def serve(how, coordinator, url):
    connected = pactum.connect(coordinator, databases=[pactum.Postgres("stock", url)])
    print("ready", os.getpid(), flush=True)
    # Python runs a signal's handler only between its own steps. If the signal comes just before a blocking call, the
    # handler waits until that call returns.
    while not select.select([0], [], [], 0.1)[0]:
        pass
    if how == "close":
        connected.close()

if sys.argv[1] == "fork":
    multiprocessing.get_context("fork").Process(target=serve, args=sys.argv[1:]).start()
else:
    serve(*sys.argv[1:])
"""

OUTBOX = """
create schema pactum_participant;
create table pactum_participant.lease (name text, until timestamptz);
create table pactum_participant.outbox (destination text, created_at timestamptz, retry_at timestamptz, error text)"""

FULL_DISK = """
create function fail() returns trigger language plpgsql as 'begin raise disk_full; end';
create constraint trigger fail after insert on ledger initially deferred for each row execute function fail()"""


class Scripted:
    """A fake coordinator. It accepts the connection of a participant, and records the messages that it receives."""

    def __init__(self) -> None:
        self.received: queue.SimpleQueue[p.ParticipantMessage] = queue.SimpleQueue()
        self.reported: queue.SimpleQueue[Waiting] = queue.SimpleQueue()
        self._sending: queue.SimpleQueue[p.CoordinatorMessage | None] = queue.SimpleQueue()
        self._threads = ThreadPoolExecutor()

        attach: Any = grpc.stream_stream_rpc_method_handler(self._attach, p.AttachRequest.FromString)
        report: Any = grpc.unary_unary_rpc_method_handler(self._report, ReportRequest.FromString)
        services = [
            grpc.method_handlers_generic_handler("pactum.v1.ParticipantsService", {"Attach": attach}),
            grpc.method_handlers_generic_handler("pactum.v1.ReportsService", {"Report": report}),
        ]
        self._server = grpc.server(self._threads, services)
        self.url = f"http://127.0.0.1:{self._server.add_insecure_port('127.0.0.1:0')}"
        self._server.start()

    def _attach(self, requests: Iterator[p.AttachRequest], _: object) -> Iterator[bytes]:
        sending = self._sending = queue.SimpleQueue()

        def read() -> None:
            with contextlib.suppress(grpc.RpcError):
                for request in requests:
                    for message in request.messages:
                        if not message.HasField("inquiry"):
                            self.received.put(message)
            sending.put(None)

        sending.put(p.CoordinatorMessage(welcome=Welcome(cluster="c1", incarnation=bytes(range(16)))))
        self._threads.submit(read)
        while (message := sending.get()) is not None:
            yield p.AttachResponse(messages=[message]).SerializeToString()

    def _report(self, request: ReportRequest, _: object) -> bytes:
        for problem in request.problems:
            self.reported.put(problem)
        return b""

    def settings(self) -> dict[str, str]:
        """Waits for the participant's first message, `Hello`, and returns the settings of the first resource in it."""
        return dict(self.received.get(timeout=PATIENCE).hello.resources[0].settings)

    def problems(self) -> list[Waiting]:
        """Asks the participant to examine the database `stock`, as an operator's command would.

        Returns the problems that the participant has reported before its answer.
        """
        self._sending.put(p.CoordinatorMessage(examine=p.Examine(resource="stock", limit=10)))
        assert self.received.get(timeout=PATIENCE).HasField("examined")
        return [self.reported.get() for _ in range(self.reported.qsize())]

    def until_reported(self, start: str, words: str) -> None:
        def is_it(problem: Waiting) -> bool:
            is_critical = (int(problem.kind), problem.concern) == (REPORT_KIND_DATABASE, CONCERN_CRITICAL)
            return is_critical and problem.text.startswith(start) and words in problem.text

        eventually(lambda: any(map(is_it, self.problems())))

    def end_stream(self) -> None:
        self._sending.put(None)

    def stop(self) -> None:
        self._server.stop(None).wait()
        self._threads.shutdown()
        del self._server  # gRPC keeps its threads until then, and later tests fork.


@pytest.fixture
def scripted(monkeypatch: pytest.MonkeyPatch) -> Iterator[Scripted]:
    for timer in ("TRUSTED", "DOUBTED"):
        monkeypatch.setattr(_fitness, timer, 0)
    scripted = Scripted()
    yield scripted
    scripted.stop()


@pytest.mark.parametrize("how", ["exit", "close", "fork", "sigterm"])
def test_a_process_names_itself_and_says_that_it_leaves(how: str, scripted: Scripted, stock: Database) -> None:
    with Process(sys.executable, "-c", WORKER, how, scripted.url, stock.url) as worker:
        settings = scripted.settings()
        assert settings["process"] == f"{socket.gethostname()}/{worker.address}"
        assert settings["database_host"] == urlsplit(stock.url).netloc.rpartition("@")[2]

        if how == "sigterm":
            worker.terminate()
        else:
            worker.close_input()
        assert worker.wait() == (-signal.SIGTERM if how == "sigterm" else 0)
    assert scripted.received.get(timeout=PATIENCE).draining.draining


def test_each_state_in_which_branches_fail_is_reported_until_it_is_cured(scripted: Scripted) -> None:
    stock = Database("unfit")
    with copy_of_the_server(stock, "-cmax_prepared_transactions=1") as port:
        stock.url = stock.at(port)
        stock.run("create role unfit login password 'secret'")
        database = pactum.Postgres("stock", make_conninfo(stock.url, user="unfit", password="secret"))

        with pactum.connect(scripted.url, databases=[database]):
            start = f"stock cannot take part at {scripted.settings()['database_host']}: "
            assert scripted.problems() == []

            xact_status = "execute on function pg_xact_status"
            for fault, words, cure in [
                ("begin; prepare transaction 'other'", "max_prepared_transactions", "rollback prepared 'other'"),
                ("alter role unfit set default_transaction_read_only = on", "read_only", "alter role unfit reset all"),
                ("alter role unfit nologin", "a new connection", "alter role unfit login"),
                ("alter role unfit connection limit 0", "too many", "alter role unfit connection limit -1"),
                (f"revoke {xact_status} from public", "pg_xact_status", f"grant {xact_status} to unfit"),
            ]:
                stock.run(fault)
                scripted.until_reported(start, words)
                stock.run(cure)
                eventually(lambda: not scripted.problems())

            stock.run("create schema pactum_unfinished_restore")
            scripted.end_stream()
            assert scripted.reported.get(timeout=PATIENCE).text.startswith(f"{start}the restore")


def test_a_store_that_cannot_be_read_is_reported(scripted: Scripted, tmp_path: Path) -> None:
    folder = Folder(tmp_path)
    with pactum.connect(scripted.url, databases=[pactum.Store("stock", folder)]):
        assert "process" in scripted.settings()
        folder.staged.rename(tmp_path / "away")
        scripted.until_reported("stock cannot take part: ", "staged")
        (tmp_path / "away").rename(folder.staged)
        eventually(lambda: not scripted.problems())


def test_old_messages_are_critical_only_once_their_relay_has_been_away_for_long(scripted: Scripted) -> None:
    stock = Database("outbox")
    stock.run(OUTBOX)
    with pactum.connect(scripted.url, databases=[pactum.Postgres("stock", stock.url)]):
        scripted.settings()
        for change, concern, words in [
            ("insert into outbox values ('mail', now() - interval '1 h')", CONCERN_CRITICAL, "no relay runs"),
            ("insert into lease values ('pactum-relay:mail', now() + interval '1 h')", CONCERN_NONE, "is behind"),
            ("update lease set until = now()", CONCERN_NONE, "no relay runs"),
            ("update lease set until = now() - interval '1 min'", CONCERN_CRITICAL, "no relay runs"),
            ("update outbox set retry_at = 'infinity', error = 'too large'", CONCERN_WARNING, "1 rejected: too large"),
        ]:
            stock.run(f"set search_path = pactum_participant; {change}")
            (problem,) = scripted.problems()
            assert (int(problem.kind), problem.concern, problem.count) == (REPORT_KIND_MESSAGES, concern, 1), change
            assert words in problem.text


@pytest.mark.parametrize("one_phase", [False, True])
def test_a_no_vote_has_the_sqlstate(one_phase: bool, coordinator: Coordinator, stock: Database) -> None:
    orders = Database("full")
    orders.run(f"{FULL_DISK}; {pactum.Postgres.install_markers_sql()}")
    shop = Shop(coordinator, orders, stock, one_phase)

    # The pattern ends with `$` to prove that the no vote carries the SQLSTATE as its cause. For a vote without a cause,
    # the coordinator would put the message in quotes, so the text would end with a quote.
    with shop.pactum, pytest.raises(pactum.Aborted, match=r"\(SQLSTATE 53100\)$"):
        commit(shop.orders, "a")


def failure(scripted: Scripted) -> tuple[str, int, str]:
    """Waits for the next report of a failure."""
    while int((one := scripted.reported.get(timeout=PATIENCE)).kind) == REPORT_KIND_DATABASE:
        pass
    return one.resources[0], int(one.kind), one.text


@pytest.fixture
def reporting_shop(
    scripted: Scripted, coordinator: Coordinator, orders: Database, stock: Database, monkeypatch: pytest.MonkeyPatch
) -> Shop:
    """A shop whose reports `failure` returns."""

    def report(_target, _instance, problems):
        for problem in problems:
            scripted.reported.put(problem)

    for module in _pings, _reports:
        monkeypatch.setattr(module, "report", report)
    return Shop(coordinator, orders, stock, False)


def test_a_failed_statement_and_a_refusal_are_reported_for_their_database(
    scripted: Scripted, reporting_shop: Shop
) -> None:
    shop = reporting_shop
    with shop.pactum:
        for sqlstate, name in ("SO001", "DatabaseError"), ("53100", "DiskFull"):
            with pytest.raises(psycopg.Error), pactum.transaction(), shop.stock.begin() as shelf, shop.orders.begin():
                shelf.execute(f"do $$begin raise sqlstate '{sqlstate}'; end$$".encode())
            text = f"a statement has failed with {name} (SQLSTATE {sqlstate})"
            assert failure(scripted) == ("stock", FAILURE_KIND_APPLICATION, text)

        shop.orders._participant.draining = True
        with pytest.raises(pactum.Refused):
            commit(shop.orders, "a")
        assert failure(scripted)[:2] == ("orders", FAILURE_KIND_PACTUM)


@pytest.mark.parametrize("delay", [0, 0.6])
def test_a_timeout_is_reported_as_pactums_failure(
    delay: float, scripted: Scripted, reporting_shop: Shop, stock: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the answer to Begin is slow, the coordinator's deadline comes before that of the SDK."""
    coordinators = reporting_shop.pactum._coordinators
    begin = coordinators.begin

    def begin_slowly(*args):
        begun = begin(*args)
        time.sleep(delay)
        return begun

    monkeypatch.setattr(coordinators, "begin", begin_slowly)

    with reporting_shop.pactum, psycopg.connect(stock.url) as holder:
        holder.execute("select pg_advisory_xact_lock(1)")
        with (
            pytest.raises((psycopg.Error, pactum.Aborted)),
            pactum.transaction(timeout=3 + delay),
            reporting_shop.stock.begin() as shelf,
        ):
            shelf.execute("select pg_advisory_xact_lock(1)")
        assert failure(scripted)[:2] == ("stock", FAILURE_KIND_PACTUM)


@pytest.mark.parametrize("role", ["full_alone", "full_in_pool"])
def test_a_refused_login_is_reported(
    role: str, coordinator: Coordinator, stock: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    told = []
    monkeypatch.setattr(_pings, "report", lambda _target, _instance, problems: told.extend(problems))
    stock.run(f"create role {role} login password 'secret'")
    url = make_conninfo(stock.url, user=role, password="secret")

    with ConnectionPool(url, min_size=0, max_size=1, timeout=0.5) as pool:
        database = pactum.Postgres("stock", url, pool=pool if role == "full_in_pool" else None)
        with pactum.connect(coordinator.url, databases=[database]):
            stock.run(f"alter role {role} connection limit 0")
            with pytest.raises(psycopg.OperationalError), pactum.transaction(), database.begin():
                pass
            eventually(lambda: any(int(one.kind) == FAILURE_KIND_APPLICATION for one in told))
            stock.run(f"alter role {role} connection limit -1")

"""Pools, poolers, switchovers, firewalls, logins, and kinds of process."""

import asyncio
import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import psycopg
import pytest
import requests
from conftest import Shop
from kit import Proxy, until
from psycopg.conninfo import conninfo_to_dict, make_conninfo
from psycopg_pool import ConnectionPool
from support import (
    PATIENCE,
    ROLE,
    SESSION_POOLER,
    STANDBY,
    TRANSACTION_POOLER,
    Coordinator,
    Database,
    Process,
    agree,
    commit,
    connected,
    copy_of_the_server,
    eventually,
    free_address,
    pooled,
    start_service,
)

import pactum
from pactum._control import _shares_sessions
from pactum.v1.types_pb2 import BRANCH_OUTCOME_ABORTED


def wait_for_the_standby(database: Database) -> None:
    connect = partial(psycopg.connect, database.at(STANDBY))
    until("the standby has the database", connect, ignoring=psycopg.OperationalError, pause_max=0.05).close()


def hosts(database: Database, *ports: int, **more: str) -> str:
    """An address with several hosts, which may be slow."""
    host, port = ",".join("127.0.0.1" for _ in ports), ",".join(map(str, ports))
    return make_conninfo(database.url, host=host, port=port, connect_timeout=PATIENCE, **more)


def test_a_connection_returns_as_it_was(coordinator: Coordinator, orders: Database) -> None:
    def run(statement: str) -> tuple[int, str]:
        with pactum.transaction(), database.begin() as order:
            path = order.execute("show search_path").fetchall()[0][0]
            order.execute(statement.encode())
            return order.info.backend_pid, path

    with pooled(coordinator, orders.url, orders.url) as database:
        first = run("set local search_path = tenant")
        with pytest.raises(psycopg.errors.DivisionByZero):
            run("set search_path = tenant; select 1 / 0")
        assert run("select") == first
        eventually(lambda: not orders.run(f"select 1 from pg_locks where locktype = 'advisory' and pid = {first[0]}"))


def test_a_block_keeps_its_settings_and_ends_at_the_deadline(coordinator: Coordinator, orders: Database) -> None:
    url = make_conninfo(orders.url, options="-c lock_timeout=2h", application_name="checkout")
    names = ["statement_timeout", "lock_timeout", "application_name"]
    with pooled(coordinator, orders.url, url) as database:
        with pactum.transaction(), database.begin() as order:
            assert [order.execute(f"show {name}".encode()).fetchall()[0][0] for name in names] == [
                "0",
                "2h",
                "checkout",
            ]
        with pytest.raises(psycopg.errors.QueryCanceled), pactum.transaction(timeout=2), database.begin() as order:
            order.execute("select pg_sleep(3600)")


def test_a_pooler_is_found_if_another_client_frees_a_session_during_the_check(orders: Database) -> None:
    url = orders.at(TRANSACTION_POOLER)
    steps = iter(["BEGIN", "ROLLBACK"])
    with psycopg.connect(url, autocommit=True) as neighbour:

        def connect() -> psycopg.Connection[Any]:
            neighbour.execute(next(steps))
            return psycopg.connect(url, autocommit=True)

        assert _shares_sessions(connect)


def test_a_slow_login_does_not_pass_the_check_for_a_pooler(orders: Database) -> None:
    connections = [psycopg.connect(orders.at(TRANSACTION_POOLER), autocommit=True)]

    def connect() -> psycopg.Connection[Any]:
        if not connections:
            raise psycopg.errors.ConnectionTimeout
        return connections.pop()

    with pytest.raises(psycopg.errors.ConnectionTimeout):
        _shares_sessions(connect)


def test_a_passed_check_for_a_pooler_expires(orders: Database, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pactum._control._POOLER_TRUSTED", 0.0)
    urls = [orders.url]
    database = pactum.Postgres("orders", lambda: urls[-1])
    database.check()

    urls.append(orders.at(TRANSACTION_POOLER))
    with pytest.raises(pactum.Refused, match="session mode"):
        database.check()


def test_a_pooler_must_run_in_session_mode(coordinator: Coordinator, orders: Database) -> None:
    with pytest.raises(pactum.Refused, match="session mode"):
        pactum.connect(coordinator.url, databases=[pactum.Postgres("orders", orders.at(TRANSACTION_POOLER))])
    with pooled(coordinator, orders.url, orders.at(TRANSACTION_POOLER)) as database:
        with pytest.raises(pactum.Refused, match="session mode"):
            commit(database, "a")
    with pooled(coordinator, orders.at(SESSION_POOLER), orders.at(SESSION_POOLER)) as database:
        commit(database, "b")
    assert orders.keys() == ["b"]


def test_a_providers_role_is_told_what_it_lacks_and_works_with_only_that(coordinator: Coordinator) -> None:
    def refusal(url: str) -> str:
        with pytest.raises(pactum.Refused) as refused:
            pactum.connect(coordinator.url, databases=[pactum.Postgres("managed", url)])
        return str(refused.value)

    original = Database("managed")
    with copy_of_the_server(original, "--fsync=off") as port:
        url = f"postgresql://customer:secret@127.0.0.1:{port}/{original.url.rsplit('/', 1)[1]}"
        with psycopg.connect(original.at(port), autocommit=True) as provider:
            provider.execute((Path(__file__).parents[3] / "tests/provider.sql").read_bytes())
            provider.execute("grant all on accounts, ledger to customer")
            url += "?" + next(word for word in refusal(url).split() if word.startswith("options="))
            provider.execute(refusal(url).split("in that database: ")[1].encode())
            with connected(coordinator, url, "managed") as database:
                assert database.check()[1]["pactum.durable_storage"] == "on"
                commit(database, "a")
                eventually(lambda: provider.execute("select key from ledger").fetchall() == [("a",)])


def test_an_unfinished_restore_is_refused() -> None:
    restored = Database("restored")
    restored.run("create schema pactum_unfinished_restore")
    with pytest.raises(pactum.Refused, match="pactum backup settle"):
        pactum.Postgres("restored", restored.url).check()


def test_a_role_that_may_not_read_the_start_time_is_told_the_grant(logins: list[str]) -> None:
    withheld = Database("withheld")
    withheld.run("revoke execute on function pg_postmaster_start_time, pg_control_system from public")
    database = pactum.Postgres("withheld", make_conninfo(withheld.url, user=logins[0], password="old"))
    with pytest.raises(pactum.Refused, match=r"GRANT .*pg_postmaster_start_time") as refused:
        database.check()
    withheld.run(str(refused.value).split("in that database: ")[1])
    try:
        database.check()
    finally:
        withheld.run(f"drop owned by {logins[0]}")


def test_a_pool_of_another_database_is_refused(coordinator: Coordinator, orders: Database, stock: Database) -> None:
    with pooled(coordinator, orders.url, stock.url) as database:
        with pytest.raises(pactum.Aborted, match="another database"):
            commit(database, "a")
    assert stock.keys() == stock.prepared() == []


def test_an_address_that_has_moved_on_is_refused(coordinator: Coordinator, orders: Database, stock: Database) -> None:
    """The pool keeps its connection, and new ones lead elsewhere."""
    with pooled(coordinator, orders.url, orders.url) as database:
        commit(database, "a")
        database.own._given = lambda: stock.url
        with database.own.use(new=True):
            pass
        with pytest.raises(pactum.Aborted, match="another database"):
            commit(database, "b")
    assert orders.keys() == ["a"] and orders.prepared() == []


def test_a_pool_of_a_copy_of_the_server_is_refused(coordinator: Coordinator, orders: Database) -> None:
    """The copy has the same system identifier, timeline and database."""
    with copy_of_the_server(orders) as port, pooled(coordinator, orders.url, orders.at(port)) as database:
        with pytest.raises(pactum.Aborted, match="another database or server"):
            commit(database, "a")
        with psycopg.connect(orders.at(port)) as copy:
            assert copy.execute("select gid from pg_prepared_xacts").fetchall() == []


def test_a_switchover(coordinator: Coordinator, orders: Database, monkeypatch: pytest.MonkeyPatch) -> None:
    """For a while the address leads to a standby, as the old primary is after its restart."""

    def end_on_the_standby(*arguments: Any) -> Any:
        monkeypatch.undo()
        proxy.targets = [STANDBY]
        proxy.cut()
        try:
            with contextlib.suppress(psycopg.Error):
                database.commit(*arguments)
            return database.commit(*arguments)
        finally:
            proxy.targets = [orders.port]

    wait_for_the_standby(orders)
    with Proxy(orders.port) as proxy, pooled(coordinator, orders.at(proxy.port), orders.at(proxy.port)) as database:
        monkeypatch.setattr(database, "commit", end_on_the_standby)
        commit(database, "a")
        agree(orders, orders, ["a"])
        # The pool's connection is dead.
        commit(database, "b")
        proxy.targets = [STANDBY]
        proxy.cut()
        with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
            commit(database, "c")
        # Now it leads to the standby.
        database._pool.wait(PATIENCE)
        proxy.targets = [orders.port]
        commit(database, "d")
        agree(orders, orders, ["a", "b", "d"])


@pytest.mark.parametrize("wanted", ["any", "prefer-standby", "standby", "read-only", "primary", "read-write"])
def test_of_several_hosts_the_primary_is_taken(wanted: str, coordinator: Coordinator, orders: Database) -> None:
    wait_for_the_standby(orders)
    with connected(coordinator, hosts(orders, STANDBY, orders.port, target_session_attrs=wanted)) as database:
        commit(database, "a")
        agree(orders, orders, ["a"])


@pytest.mark.parametrize(
    ("address", "seconds"),
    [("host=a", "10"), ("host=a,b", "2"), ("hostaddr=127.0.0.1,::1", "2"), ("host=a,b connect_timeout=7", "7")],
)
def test_one_of_several_hosts_gets_little_time(address: str, seconds: str) -> None:
    assert conninfo_to_dict(pactum.Postgres("a", address).own.conninfo())["connect_timeout"] == seconds


@pytest.mark.parametrize("finder", ["own", "branch", "async_branch"])
def test_the_host_that_worked_last_is_tried_first(
    finder: str, coordinator: Coordinator, orders: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    """So one that hangs delays only one connection."""

    def own() -> int:
        with database.own.use(new=True) as connection:
            return connection.info.port

    def branch() -> int:
        with pytest.raises(LookupError), pactum.transaction(), database.begin() as connection:
            port = connection.info.port
            raise LookupError  # A commit could open one of the SDK's own connections.
        return port

    async def in_a_loop() -> int:
        with pytest.raises(LookupError):
            async with pactum.transaction(), database.begin() as connection:
                port = connection.info.port
                raise LookupError
        return port

    ways = {"own": own, "branch": branch, "async_branch": lambda: asyncio.run(in_a_loop())}
    wait_for_the_standby(orders)
    with Proxy(orders.port) as first:
        database = pactum.Postgres("orders", hosts(orders, first.port, orders.port))
        # Nothing connects in the background.
        monkeypatch.setattr(database, "prepared", lambda _: [])
        monkeypatch.setattr(database, "abort", lambda *_: BRANCH_OUTCOME_ABORTED)
        with pactum.connect(coordinator.url, databases=[database]):
            assert branch() == first.port
            first.targets = [STANDBY]
            assert ways[finder]() == orders.port
            first.targets = [orders.port]
            assert [way() for way in ways.values()] == [orders.port] * 3


def test_a_firewall_drops_idle_connections(coordinator: Coordinator, orders: Database) -> None:
    with Proxy(orders.port) as proxy, pooled(coordinator, orders.at(proxy.port), orders.at(proxy.port), 2) as database:
        commit(database, "a")
        proxy.silence()
        commit(database, "b")
        agree(orders, orders, ["a", "b"])


@pytest.fixture
def logins(orders: Database) -> Iterator[list[str]]:
    names = [f"py_{which}_{os.getpid()}" for which in ("one", "other")]
    for name in names:
        orders.run(f"create role {name} login password 'old'; grant all on accounts, ledger to {name}")
    yield names
    orders.clear().run(f"drop owned by {', '.join(names)}; drop role {', '.join(names)}")


def test_commits_need_no_new_connection(
    logins: list[str], coordinator: Coordinator, orders: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pactum._control._LIFETIME", 0.0)
    url, keys = make_conninfo(orders.url, user=logins[0], password="old"), list("abcd")
    with pooled(coordinator, url, url, size=len(keys)) as database, ThreadPoolExecutor(len(keys)) as threads:
        orders.run(f"alter role {logins[0]} connection limit 0")
        list(threads.map(lambda key: commit(database, key), keys))
        agree(orders, orders, keys)


def test_the_pool_has_another_login(logins: list[str], coordinator: Coordinator, orders: Database) -> None:
    with pooled(coordinator, *(make_conninfo(orders.url, user=name, password="old") for name in logins)) as database:
        with pytest.raises(pactum.Aborted, match="could not end a branch"):
            commit(database, "a")
        orders.run(f"grant {logins[1]} to {logins[0]}")
        commit(database, "b")
        agree(orders, orders, ["b"])


@pytest.mark.parametrize("told_by", ["pool", "function"])
def test_the_password_changes(told_by: str, logins: list[str], coordinator: Coordinator, orders: Database) -> None:
    url = make_conninfo(orders.url, user=logins[0], password="old")
    with ConnectionPool(url, min_size=1, max_size=1, open=False) as pool:
        own = url if told_by == "pool" else lambda: pool.conninfo
        with connected(coordinator, own, pool=pool) as database:
            commit(database, "a")
            pool.conninfo = make_conninfo(url, password="new")
            orders.run(f"alter role {logins[0]} password 'new'")
            orders.run(f"select pg_terminate_backend(pid, 60000) from pg_stat_activity where usename = '{logins[0]}'")
            commit(database, "b")
            agree(orders, orders, ["a", "b"])


def python(program: str, *arguments: str) -> str:
    command = [sys.executable, "-c", "import os, sys, pactum\n" + program, *arguments]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=PATIENCE, check=True).stdout


@pytest.mark.parametrize("then", ["", "assert connected.wait_for_recovery(60); os._exit(0)"])
def test_a_short_program_ends_what_it_finds(then: str, own_coordinator: Coordinator, orders: Database) -> None:
    url = own_coordinator.url
    dies = start_service("flask", own_coordinator, "orders", orders, "prepared")
    with pactum.connect(url), dies, pactum.carry(requests.Session()) as session:
        with pytest.raises(pactum.Aborted), pactum.transaction():
            session.post(f"http://{dies.address}/a").raise_for_status()
    assert orders.prepared()
    connect = "connected = pactum.connect(sys.argv[1], databases=[pactum.Postgres('orders', sys.argv[2])])"
    python(f"pactum._participant.FINISH_WAIT = 50\n{connect}\n{then}", url, orders.url)
    assert orders.prepared() == orders.keys() == []


def test_no_transaction_begins_after_close(shop: Shop) -> None:
    shop.pactum.close()
    with pytest.raises(pactum.Refused, match="closed"), shop.pactum.transaction():
        pass


FORKS = """
def connect():
    return pactum.connect(sys.argv[1], databases=[pactum.Postgres("orders", sys.argv[2])])

def work():
    with connect(), pactum.transaction():
        pass

def in_a_child():
    if os.fork() == 0:
        try:
            work()
            print("works", flush=True)
        except pactum.Refused as error:
            print(error, flush=True)
        os._exit(0)
    os.wait()

pactum._participant.STREAM_END_WAIT = pactum._process.STOP_WAIT = 20
pactum.connect(sys.argv[1])
in_a_child()
work()
in_a_child()
connect()
in_a_child()
"""


def test_a_fork_of_a_connected_process_is_refused(coordinator: Coordinator, orders: Database) -> None:
    unused, closed, connected = python(FORKS, coordinator.url, orders.url).splitlines()
    assert unused == closed == "works" and "--preload" in connected


FORKS_AT_ONCE = """
def work():
    with pactum.connect(sys.argv[1]), pactum.transaction():
        pass

pactum._process.STOP_WAIT = 20
for _ in range(30):
    work()
    if os.fork() == 0:
        work()
        os._exit(0)
    print(os.wait()[1], end="", flush=True)
"""


@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere each fork waits for all of STOP_WAIT")
def test_a_fork_right_after_close_works(coordinator: Coordinator) -> None:
    """gRPC is still stopping then. Without a wait, the child or the parent often hangs."""
    assert python(FORKS_AT_ONCE, coordinator.url) == "0" * 30


def test_gevent_is_refused(coordinator: Coordinator, orders: Database, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "gevent.monkey", SimpleNamespace(is_module_patched=lambda _: True))
    with pytest.raises(pactum.Refused, match="gevent"):
        pactum.connect(coordinator.url, databases=[pactum.Postgres("orders", orders.url)])


def test_a_frozen_coordinator_is_left(monkeypatch: pytest.MonkeyPatch) -> None:
    """The caller has no database, and was given one address."""

    def owner() -> str:
        transaction = connected.transaction()
        with transaction:
            return transaction._owner.host

    monkeypatch.setattr("pactum._coordinators._LEARN_INTERVAL", 0)
    command = [ROLE, "coordinator", "--log", Database("log").url, "--listen"]
    with (
        Process(*command, free_address()) as first,
        Process(*command, free_address()) as second,
        pactum.connect(f"http://{first.address}") as connected,
    ):
        eventually(lambda: bool(owner()) and len(connected.targets()) == 2)
        first.freeze()
        assert owner() == second.address
        assert connected.targets()[0].host == second.address

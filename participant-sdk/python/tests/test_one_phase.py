"""Tests one-phase commit, which a transaction with a single branch uses. Each reported outcome must match the rows.

Such a branch inserts a *marker* just before its COMMIT: a row that later proves whether the branch has committed.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import psycopg
import pytest
import requests
from conftest import Shop
from kit import Proxy
from psycopg.conninfo import make_conninfo
from psycopg_pool import ConnectionPool
from support import PATIENCE, Coordinator, Database, add, call, commit, connected, eventually, start_service, write
from test_idempotency import INSTALL
from test_messages import COMMITTED, Script

import pactum
from pactum import _markers
from pactum.v1.types_pb2 import AbortReason


@pytest.fixture(scope="module")
def marked() -> Database:
    return Database("marked")


@pytest.fixture
def orders(marked: Database) -> Database:
    marked.clear().run("drop schema if exists pactum_participant cascade")
    pactum.Postgres("orders", marked.url).install_markers()
    return marked


@pytest.fixture
def coordinator(own_coordinator: Coordinator) -> Coordinator:
    return own_coordinator


@pytest.fixture
def shop(coordinator: Coordinator, orders: Database, stock: Database) -> Iterator[Shop]:
    shop = Shop(coordinator, orders, stock, one_phase=True)
    yield shop
    shop.pactum.close()


@pytest.fixture
def script(shop: Shop) -> Iterator[Script]:
    """Opens a transaction with one branch, and yields a `Script` that sends that branch a coordinator's messages.

    The real coordinator only aborts the transaction after the test.
    """
    with contextlib.suppress(InterruptedError), pactum.transaction(timeout=600) as tx:
        write(shop.orders, "a")
        yield (script := Script(shop, tx))
        script.forget()
        raise InterruptedError


def markers(database: Database) -> list[bool]:
    return [row[0] for row in database.run("select committed from pactum_participant.marker order by gid")]


def after_each_insert(database: Database, statement: str) -> None:
    """Installs a trigger that runs `statement` after each insert of a marker, and so before the branch's COMMIT."""
    database.run(f"""
        create or replace function pactum_participant.hook() returns trigger language plpgsql
            as $$ begin {statement}; return null; end $$;
        create or replace trigger hook after insert on pactum_participant.marker
            execute function pactum_participant.hook()""")


@contextlib.contextmanager
def held_commits(database: Database) -> Iterator[Callable[[str], None]]:
    """Blocks each commit after it has inserted its marker.

    Yields a function that waits until some session of the database is blocked on the given kind of lock, as named in
    `pg_stat_activity.wait_event`.
    """
    after_each_insert(database, "perform pg_advisory_xact_lock(1)")
    waits = "select 1 from pg_stat_activity where datname = current_database() and wait_event = %s"
    with psycopg.connect(database.url, autocommit=True) as holder:
        holder.execute("select pg_advisory_lock(1)")
        yield lambda lock: eventually(lambda: bool(holder.execute(waits, [lock]).fetchall()))


def test_the_tables_and_their_guard_are_those_of_rust() -> None:
    root = Path(__file__).parents[3]
    assert _markers.TABLES in (root / "participant-sdk/src/postgres/branch/marker.rs").read_text()
    guard = Path(_markers.__file__).with_name("publications.sql")
    assert guard.read_text() == (root / "coordinator/shared/guards/src/publications.sql").read_text()


def test_only_a_single_branch_has_a_marker(shop: Shop, orders: Database, stock: Database) -> None:
    async def commit_async() -> None:
        async with pactum.transaction(), shop.orders.begin() as order:
            await order.execute("insert into ledger values ('b', '0', 0)")

    commit(shop.orders, "a", timeout=PATIENCE)
    asyncio.run(commit_async())
    commit(shop.stock, "without tables", timeout=PATIENCE)
    with pactum.transaction(), shop.orders.begin() as order, shop.stock.begin():
        add(order, "c")

    assert (orders.keys(), stock.keys(), markers(orders)) == (["a", "b", "c"], ["without tables"], [True, True])


def test_the_tables_alone_change_nothing(postgres: pactum.Postgres, orders: Database) -> None:
    commit(postgres, "a")
    assert not orders.run("select 1 from pactum_participant.marker")


def test_work_that_cannot_commit_aborts(shop: Shop, orders: Database) -> None:
    for last, why in [("insert into odd values (1)", "duplicate key"), ("set transaction read only", "read-only")]:
        with pytest.raises(pactum.Aborted, match=why), pactum.transaction(), shop.orders.begin() as order:
            add(order, "a")
            order.execute(last)

    with pytest.raises(pactum.Aborted, match="was ended"), pactum.transaction():
        with shop.orders.begin() as order:
            add(order, "a")
        order.pgconn.exec_(b"rollback; begin")
    assert (orders.keys(), markers(orders)) == ([], [False] * 3)


@pytest.mark.parametrize("answered", [(True, False), (False, True)])
def test_a_lost_response_aborts(shop: Shop, orders: Database, answered: tuple[bool, bool]) -> None:
    with pytest.raises(pactum.Aborted), pactum.transaction() as tx:
        for is_answered in answered:
            with call(tx, answered=is_answered) as called, shop.orders.begin(called) as order:
                add(order, "a")
    assert orders.keys() == []


def test_read_only_work_commits(shop: Shop, orders: Database) -> None:
    with pactum.transaction(), shop.orders.begin() as order:
        order.execute("set transaction isolation level serializable read only; select * from accounts")
    assert markers(orders) == [True]


def test_a_key_and_a_message_commit_with_the_work(shop: Shop, orders: Database) -> None:
    def work() -> str:
        with shop.orders.begin() as order:
            add(order, "a")
            order.execute("select pactum_participant.publish('mail', 'sold', 'lamp')")
        return "done"

    orders.run(INSTALL)
    for _ in range(2):
        assert pactum.idempotent(shop.orders, work, scope="s", key="k", request=1) == "done"
    assert (orders.keys(), markers(orders)) == (["a"], [True])
    assert orders.run("select topic from pactum_participant.outbox") == [("sold",)]


def test_a_commit_is_known_until_its_marker_is_deleted(script: Script, shop: Shop, orders: Database) -> None:
    for ask in (script.commit_in_one_phase, script.settle, script.commit_in_one_phase):
        assert ask() == ask() == "committed"
        script.forget()

    assert [shop.orders.forget_markers_older_than(age) for age in (3600, 0, 3600)] == [0, 1, 0]
    assert (script.settle(), orders.keys(), markers(orders)) == ("forgotten", ["a"], [])


def test_nothing_commits_below_the_floor(script: Script, shop: Shop, orders: Database) -> None:
    shop.orders.forget_markers_older_than(0)
    assert (script.commit_in_one_phase(), orders.keys()) == ("forgotten", [])


def test_settle_rolls_open_work_back(script: Script, orders: Database) -> None:
    assert script.settle() == "aborted"
    orders.run(f"set lock_timeout = '{PATIENCE}s'; update accounts set balance = 1")
    assert (script.commit_in_one_phase(), orders.keys()) == ("aborted", [])


def test_nothing_commits_after_another_process_has_settled(script: Script, shop: Shop, orders: Database) -> None:
    other = pactum.Postgres("orders", orders.url)
    assert other._markers.settle(shop.orders.begin().name, AbortReason()).HasField("aborted")
    assert (script.commit_in_one_phase(), orders.keys()) == ("aborted", [])


def test_a_commit_with_a_warning_is_unknown(script: Script, orders: Database) -> None:
    after_each_insert(orders, "raise warning 'the standby may lack it'")
    assert script.commit_in_one_phase() == script.settle() == "unknown"
    assert "holds the decision" in script.abort().message

    after_each_insert(orders, "null")
    assert (script.settle(), orders.keys()) == ("committed", ["a"])
    assert script.abort().outcome == COMMITTED


def test_the_answer_to_a_running_commit_is_lost(coordinator: Coordinator, orders: Database) -> None:
    with Proxy(orders.port) as proxy, ThreadPoolExecutor() as threads:
        with connected(coordinator, orders.at(proxy.port), one_phase=True) as database:
            with held_commits(orders) as wait_for:
                writing = threads.submit(commit, database, "a", timeout=PATIENCE)
                wait_for("advisory")
                proxy.cut()
                wait_for("transactionid")
                with pytest.raises(pactum.Refused, match="another transaction"):
                    pactum.Postgres("orders", orders.url).forget_markers_older_than(0)
            writing.result(PATIENCE)
    assert (orders.keys(), markers(orders)) == (["a"], [True])


@pytest.mark.parametrize(("trap", "keys"), [("decided", []), ("committed", ["a"])])
def test_another_process_answers_after_a_kill(
    shop: Shop, coordinator: Coordinator, orders: Database, monkeypatch: pytest.MonkeyPatch, trap: str, keys: list[str]
) -> None:
    def ignore_once(*_: Any) -> None:
        """Ignores the coordinator's first question about the outcome.

        The coordinator must then ask again.
        """
        monkeypatch.undo()

    monkeypatch.setenv("ONE_PHASE", "1")
    monkeypatch.setattr(shop.participant, "_settle", ignore_once)
    service = start_service("flask", coordinator, "orders", orders, trap)
    with service, pactum.carry(requests.Session()) as client:
        with contextlib.nullcontext() if keys else pytest.raises(pactum.Aborted), pactum.transaction(timeout=PATIENCE):
            client.post(f"http://{service.address}/a").raise_for_status()
        assert service.wait() == -9
    assert (orders.keys(), markers(orders)) == (keys, [bool(keys)])


def test_a_login_without_the_rights_takes_two_phases(coordinator: Coordinator, orders: Database) -> None:
    def write_with(own: str, key: str) -> None:
        with connected(coordinator, own, pool=pool, one_phase=True) as database:
            commit(database, key, timeout=PATIENCE)

    orders.run("create role unmarked login password 'secret'; grant all on accounts, ledger to unmarked")
    url = make_conninfo(orders.url, user="unmarked", password="secret")
    with ConnectionPool(url, min_size=1, open=True) as pool:
        write_with(url, "a")
        write_with(orders.url, "b")
        assert markers(orders) == []

        orders.run("""
            grant usage on schema pactum_participant to unmarked;
            grant select, insert on pactum_participant.marker to unmarked;
            grant select, update on pactum_participant.marker_floor to unmarked""")
        write_with(url, "c")
    assert (orders.keys(), markers(orders)) == (["a", "b", "c"], [True])

"""Tests the *waiting rule*: before a program switches to another database, the SDK waits for earlier commits there.

Most tests hold back the commit of another transaction, the *sale*, in one database until the program under test has
begun to wait for that commit.
"""

import asyncio
import contextlib
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import psycopg
import pytest
from psycopg_pool import ConnectionPool
from support import PATIENCE, Coordinator, Database, add, call, eventually

import pactum
from pactum._catch_up import CatchUp
from pactum._channel import CallFailed, Target
from pactum._examine import examine
from pactum.v1.participants_pb2 import Examine

LOCK = "select balance from accounts for update"
COUNT = "select count(*) from ledger"
Connection = psycopg.Connection[Any]


class Sale:
    """A transaction that writes to `orders` and then to `stock`. It commits in reverse order, so `stock` is first."""

    def __init__(self, databases: list[pactum.Postgres], patch: pytest.MonkeyPatch) -> None:
        self.orders, self.stock, self.third = databases
        self._patch = patch
        self.go_on = threading.Event()
        self.thread = ThreadPoolExecutor(1)

    def hold(self, database: pactum.Postgres, *, until_awaited: bool = True) -> None:
        """Starts the sale, and blocks it just before it commits in this database."""
        has_arrived, commit, pause = threading.Event(), database.commit, CatchUp._pause

        def held(*args: Any) -> Any:
            has_arrived.set()
            assert self.go_on.wait(PATIENCE)
            return commit(*args)

        async def release(waiting: CatchUp) -> None:
            self.go_on.set()
            await pause(waiting)

        self._patch.setattr(database, "commit", held)
        self.thread.submit(self._sell)
        assert has_arrived.wait(PATIENCE)
        if until_awaited:
            self._patch.setattr(CatchUp, "_pause", release)

    def _sell(self) -> None:
        with pactum.transaction(), self.orders.begin() as order, self.stock.begin() as shelf:
            add(order, "sale")
            add(shelf, "sale")


@pytest.fixture(scope="module")
def third() -> Database:
    return Database("third")


@pytest.fixture
def sale(
    coordinator: Coordinator, orders: Database, stock: Database, third: Database, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Sale]:
    urls = {"orders": orders.url, "stock": stock.url, "third": third.url}
    databases = [pactum.Postgres(name, url) for name, url in urls.items()]
    sale = Sale(databases, monkeypatch)
    with pactum.connect(coordinator.url, databases=databases), sale.thread:
        yield sale
        sale.go_on.set()


def read(database: pactum.Postgres, query: str = COUNT, context: pactum.Context | None = None) -> Any:
    with database.begin(context) as connection:
        return connection.execute(query.encode()).fetchall()[0][0]


def refuse(patch: pytest.MonkeyPatch, refused: str) -> None:
    """Makes the coordinator's RPC `refused` fail with UNIMPLEMENTED, as if the coordinator were too old to have it."""
    plain = Target.call

    def refusing(target: Target, rpc: str, *args: Any, **options: Any) -> Any:
        if rpc == refused:
            raise CallFailed("UNIMPLEMENTED", final=True)
        return plain(target, rpc, *args, **options)

    patch.setattr(Target, "call", refusing)


def by_execute(connection: Connection, query: Any) -> Any:
    return connection.execute(query).fetchall()


def by_own_cursor(connection: Connection, query: Any) -> Any:
    return psycopg.ClientCursor(connection).execute(query).fetchall()


def by_named_cursor(connection: Connection, query: Any) -> Any:
    with connection.cursor("named") as cursor:
        return cursor.execute(query).fetchall()


def by_stream(connection: Connection, query: Any) -> Any:
    return list(connection.cursor().stream(query))


def by_copy(connection: Connection, query: Any) -> Any:
    with connection.cursor().copy(f"copy ({query}) to stdout".encode()) as copy:
        copy.set_types(["int8"])
        return list(copy.rows())


def by_executemany(connection: Connection, query: Any) -> Any:
    cursor = connection.cursor()
    cursor.executemany(query, params_seq=[()], returning=True)
    return cursor.fetchall()


def by_pipeline(connection: Connection, query: Any) -> Any:
    with connection.pipeline():
        cursor = connection.execute(query)
    return cursor.fetchall()


@pytest.mark.parametrize(
    "send", [by_execute, by_own_cursor, by_named_cursor, by_stream, by_copy, by_executemany, by_pipeline]
)
def test_a_lock_in_the_inner_database_guards_the_outer_one(send: Callable[..., Any], sale: Sale) -> None:
    sale.hold(sale.orders)
    with pactum.transaction(), sale.orders.begin() as order, sale.stock.begin() as shelf:
        assert send(order, COUNT) == [(0,)]
        assert send(shelf, LOCK) == [(1001,)]
        assert send(order, COUNT) == [(1,)]


def test_a_transaction_that_declines_the_rule_reads_old_rows(sale: Sale) -> None:
    sale.hold(sale.orders)
    with pactum.transaction(waiting_rule=False):
        assert (read(sale.stock), read(sale.orders)) == (1, 0)
    with pactum.transaction():
        assert (read(sale.stock), read(sale.orders)) == (1, 1)


def test_the_parameters_of_executemany_may_take_the_lock(sale: Sale) -> None:
    sale.hold(sale.orders)
    with pactum.transaction(), sale.orders.begin() as order:
        cursor = order.cursor()
        cursor.executemany(COUNT + " where %s > 0", ([read(sale.stock, LOCK)] for _ in "a"), returning=True)
        assert cursor.fetchall() == [(1,)]


async def test_the_end_of_a_statement_in_another_task_counts(sale: Sale, stock: Database) -> None:
    waiters = "select 1 from pg_locks where locktype = 'advisory' and not granted"

    with psycopg.connect(stock.url) as holder:
        holder.execute("select pg_advisory_xact_lock(1)")
        async with pactum.transaction(), sale.orders.begin() as order, sale.stock.begin() as shelf:
            locking = asyncio.create_task(shelf.execute("select pg_advisory_xact_lock(1)"))
            await asyncio.to_thread(eventually, lambda: bool(stock.run(waiters)))
            await order.execute(COUNT)

            sale.hold(sale.orders)
            holder.rollback()
            await locking
            assert await (await order.execute(COUNT)).fetchall() == [(1,)]


def test_a_called_service_waits(sale: Sale) -> None:
    sale.hold(sale.orders)
    with pactum.transaction() as tx:
        read(sale.stock, LOCK)
        with call(tx) as called:
            assert read(sale.orders, COUNT, called) == 1


@pytest.mark.parametrize("answered", [True, False])
def test_a_caller_waits_after_a_call(answered: bool, sale: Sale) -> None:
    with contextlib.nullcontext() if answered else pytest.raises(pactum.Aborted), pactum.transaction() as tx:
        with call(tx, answered=answered) as called:
            assert read(sale.orders) == 0
            sale.hold(sale.orders)
            read(sale.stock, LOCK, called)
        count = read(sale.orders)
    assert count == 1


def test_the_wait_takes_no_snapshot_and_no_connection_of_the_pool(sale: Sale, orders: Database) -> None:
    sale.hold(sale.orders)
    with ConnectionPool(orders.url, min_size=1, open=True) as pool:
        sale.orders._pool = pool
        with pactum.transaction(), sale.orders.begin() as order:
            read(sale.stock, LOCK)
            order.execute("set transaction isolation level repeatable read, read only")
            assert read(sale.orders) == 1


def test_the_wait_comes_before_a_pool_takes_the_snapshot(sale: Sale, orders: Database) -> None:
    class EagerPool:
        def getconn(self) -> Connection:
            connection = psycopg.connect(orders.url)
            connection.execute("set transaction isolation level repeatable read; select 1")
            return connection

        def putconn(self, conn: Connection) -> None:
            conn.close()

    sale.hold(sale.orders)
    sale.orders._pool = EagerPool()
    with pactum.transaction():
        read(sale.stock, LOCK)
        assert read(sale.orders) == 1


def test_the_wait_needs_no_new_connection(sale: Sale, monkeypatch: pytest.MonkeyPatch) -> None:
    def full() -> None:
        raise psycopg.OperationalError("too many clients already")

    sale.hold(sale.orders)
    monkeypatch.setattr(sale.orders.own, "_open", full)
    monkeypatch.setattr("pactum._control._LIFETIME", 0)
    with pactum.transaction():
        read(sale.stock, LOCK)
        assert read(sale.orders) == 1


def test_a_failed_local_transaction_can_wait(sale: Sale) -> None:
    sale.hold(sale.orders)
    with pactum.transaction(), sale.orders.begin() as order:
        with pytest.raises(psycopg.errors.DivisionByZero):
            order.execute("savepoint own; select 1 / 0")
        read(sale.stock, LOCK)
        order.execute("rollback to own")
        assert read(sale.orders) == 1


def test_a_write_follows_a_reader_and_a_lock_elsewhere(sale: Sale, orders: Database) -> None:
    sale.hold(sale.orders)
    with pactum.transaction():
        with sale.orders.begin() as order, order.transaction():
            order.execute("set transaction read only")
            order.execute(COUNT)
        read(sale.stock, LOCK)
        with sale.orders.begin() as order:
            order.execute("update accounts set balance = %s + 1", [read(sale.orders, "select balance from accounts")])
    assert orders.run("select balance from accounts") == [(1002,)]


def test_only_a_turn_to_another_database_lists_branches(sale: Sale, monkeypatch: pytest.MonkeyPatch) -> None:
    turns = []

    async def wait(waiting: CatchUp) -> None:
        turns.append(waiting._database.name)

    monkeypatch.setattr(CatchUp, "wait", wait)
    with pactum.transaction():
        for database in (sale.orders, sale.orders, sale.stock, sale.stock, sale.orders):
            read(database)
    assert turns == ["stock", "orders"]


def test_a_listing_that_has_begun_is_not_shared(sale: Sale, monkeypatch: pytest.MonkeyPatch) -> None:
    assert sale.orders._participant is not None
    backlog, has_begun = sale.orders._participant.backlogs["orders"], threading.Event()

    def slow_listing() -> list[str]:
        has_begun.set()
        sale.go_on.wait(PATIENCE)
        return []

    monkeypatch.setattr(backlog, "_list", slow_listing)
    first = backlog.look(finds_new=True)
    assert has_begun.wait(PATIENCE)
    assert backlog.look(finds_new=True) is backlog.look(finds_new=True) is not first


@pytest.mark.parametrize("is_unclear", [False, True])
def test_an_undecided_branch_is_awaited_only_if_nobody_can_tell(
    is_unclear: bool, sale: Sale, orders: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(CatchUp, "_limit", lambda _: 0)
    if is_unclear:
        refuse(monkeypatch, "GetDecided")

    with pactum.transaction(), (block := sale.orders.begin()):
        orders.run(f"begin; prepare transaction '{block.name[:-16]}{0:016x}'")
        with pytest.raises(pactum.DatabaseBehind, match="whether it has") if is_unclear else contextlib.nullcontext():
            pactum.catch_up(sale.orders)

        # Switch to `stock` and back. That must not block, because a transaction never waits for its own prepared
        # branch.
        read(sale.stock)
        read(sale.orders)
        orders.run(f"rollback prepared '{block.name[:-16]}{0:016x}'")


@pytest.mark.parametrize("why", ["has committed", "third is down", "deadline", "orders is down"])
def test_a_failed_wait_aborts_even_if_it_is_caught(
    why: str, sale: Sale, stock: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def down(*, in_loop: bool) -> None:
        raise psycopg.OperationalError(why)

    sale.hold(sale.orders, until_awaited=False)
    monkeypatch.setattr(CatchUp, "_limit", lambda _: 0 if why == "has committed" else PATIENCE)

    with pytest.raises(pactum.Aborted, match=why), pactum.transaction():
        with (block := sale.orders.begin()) as order, sale.stock.begin() as shelf:
            add(shelf, "lost")
            if why == "third is down":
                monkeypatch.setattr(sale.orders._participant, "stalled", lambda gids: dict.fromkeys(gids, why))
            elif why == "orders is down":
                monkeypatch.setattr(sale.orders._availability, "check", down)
            elif why == "deadline":
                block._work._deadline = 0
            with contextlib.suppress(pactum.DatabaseBehind):
                order.execute(COUNT)
    assert stock.keys() == ["sale"]


def test_no_statement_follows_an_abort_at_the_end_of_the_wait(sale: Sale, monkeypatch: pytest.MonkeyPatch) -> None:
    """The Abort finds no statement to cancel, so nothing would end a later wait for a lock."""
    wait, rows = CatchUp.wait, []

    async def wait_and_abort(waiting: CatchUp) -> None:
        await wait(waiting)
        assert waiting._work is not None
        waiting._work.stop("the transaction was aborted")

    with pytest.raises(pactum.Aborted), pactum.transaction():
        read(sale.stock)
        with sale.orders.begin() as connection:
            monkeypatch.setattr(CatchUp, "wait", wait_and_abort)
            rows = connection.execute(LOCK).fetchall()
    assert rows == []


async def test_a_cancelled_wait_aborts(sale: Sale) -> None:
    sale.hold(sale.orders, until_awaited=False)
    with pytest.raises(pactum.Aborted, match="CancelledError"):
        async with pactum.transaction(), sale.orders.begin() as order, sale.stock.begin() as shelf:
            await shelf.execute(LOCK)
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(order.execute(COUNT), 0.01)


@pytest.mark.parametrize(
    ("held", "used", "refused", "is_seen"),
    [
        ("orders", "stock", "", True),
        ("orders", "third", "", False),
        ("orders", "third", "GetEnlisted", True),
        ("stock", "stock", "", False),
        ("stock", "stock", "GetHidden", True),
        ("orders", "orders", "GetDecided", False),
    ],
)
def test_a_lingering_commit_stops_only_those_who_may_have_seen_it(
    held: str, used: str, refused: str, is_seen: bool, sale: Sale, monkeypatch: pytest.MonkeyPatch
) -> None:
    sale.hold(getattr(sale, held), until_awaited=False)
    refuse(monkeypatch, refused)
    monkeypatch.setattr(sale.orders._participant, "stalled", lambda gids: dict.fromkeys(gids, "a part is down"))

    with pytest.raises(pactum.DatabaseBehind) if is_seen else contextlib.nullcontext(), pactum.transaction() as tx:
        read(getattr(sale, used))
        with call(tx) as called:
            assert read(sale.orders, COUNT, called) == 0


@pytest.mark.parametrize("in_loop", [False, True])
def test_work_outside_a_transaction_can_catch_up(in_loop: bool, sale: Sale, orders: Database) -> None:
    sale.hold(sale.orders)
    assert orders.keys() == []
    if in_loop:
        asyncio.run(pactum.catch_up_async(sale.orders))
    else:
        pactum.catch_up(sale.orders, after=[sale.stock, "third"])
    assert orders.keys() == ["sale"]


def test_a_listed_branch_with_visible_rows_is_not_reported_as_prepared(
    sale: Sale, orders: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    sale.hold(sale.orders)
    assert len(examine(sale.orders, "pactum:", Examine(limit=9)).findings) == 1

    # While PostgreSQL commits a prepared transaction, it briefly still lists it although its rows are visible. A test
    # cannot pause PostgreSQL there, so fake that state: give the listed branch the id of a committed transaction.
    (listed,) = sale.orders.prepared("pactum:")
    ((listed.evidence.execution,),) = orders.run("select pg_current_xact_id()::text")
    other = pactum.Postgres("orders", orders.url)
    monkeypatch.setattr(other, "prepared", lambda _: [listed])
    answer = examine(other, "pactum:", Examine(limit=9))
    assert not answer.problem and not answer.findings

"""Transactions over two databases of one process."""

import asyncio
import contextvars
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import quote

import psycopg
import pytest
from conftest import Shop
from kit import free_port, side_by_side
from psycopg.rows import dict_row
from psycopg_pool import AsyncConnectionPool, ConnectionPool
from support import PATIENCE, Coordinator, Database, add, agree, commit, connected, eventually, write, write_async

import pactum
from pactum._session import Session
from pactum._stream import Stream


def test_both_databases_commit(shop: Shop, orders: Database, stock: Database) -> None:
    with pactum.transaction("order", labels={"item": "lamp"}) as tx:
        with shop.orders.begin() as order:
            add(order, "a")
        with shop.stock.begin() as shelf:
            add(shelf, "a", -1)
        assert pactum.current() is tx and orders.keys() == []
    assert pactum.current() is None
    agree(orders, stock, ["a"])


def test_an_exception_aborts_both(shop: Shop, orders: Database, stock: Database) -> None:
    with pytest.raises(ZeroDivisionError), pactum.transaction():
        write(shop.orders, "a")
        with shop.stock.begin() as shelf:
            add(shelf, "a")
            _ = 1 / 0
    agree(orders, stock, [])


def test_an_aborted_transaction_leaves_nothing_behind(
    shop: Shop, orders: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also if the coordinator has not heard of its branch, and the rollback is slow."""
    release = Session.release
    monkeypatch.setattr("pactum._stream.HOLD", 600)
    monkeypatch.setattr(Session, "release", lambda *session, **how: (time.sleep(0.3), release(*session, **how)))
    with pytest.raises(KeyError), pactum.transaction(timeout=600):
        with shop.orders.begin() as order:
            add(order, "a")
        raise KeyError
    assert order.closed
    assert [branch.work for branch in shop.participant._branches.values()] == [None]


def test_asyncio(shop: Shop, orders: Database, stock: Database) -> None:
    async def order(key: str) -> None:
        async with pactum.transaction():
            await write_async(shop.orders, key)
            async with shop.stock.begin() as shelf:
                await shelf.execute("insert into ledger values (%s, '0', 0)", [key])
                if key == "bad":
                    raise KeyError(key)

    async def run() -> None:
        results = await asyncio.gather(*map(order, ["a", "b", "bad", "c"]), return_exceptions=True)
        assert [type(result) for result in results] == [type(None), type(None), KeyError, type(None)]

    asyncio.run(run())
    agree(orders, stock, ["a", "b", "c"])


def test_branches_use_pools(coordinator: Coordinator, orders: Database, stock: Database) -> None:
    async def run(pool: AsyncConnectionPool[Any], shelf: pactum.Postgres, shop: pactum.Postgres) -> None:
        async with pool:
            for key in "abc":
                async with pactum.transaction(), shelf.begin() as connection:
                    await connection.execute("insert into ledger values (%s, '0', 0)", [key])
                    write(shop, key)

    with ConnectionPool(orders.url, min_size=1, max_size=1, open=True) as pool:
        async_pool = AsyncConnectionPool(stock.url, min_size=1, max_size=1, open=False)
        shop = pactum.Postgres("orders", orders.url, pool=pool)
        shelf = pactum.Postgres("stock", stock.url, pool=async_pool)
        with pactum.connect(coordinator.url, databases=[shop, shelf]):
            with pytest.raises(KeyError), pactum.transaction(), shop.begin() as order:
                add(order, "bad")
                raise KeyError
            asyncio.run(run(async_pool, shelf, shop))
            agree(orders, stock, ["a", "b", "c"])


def test_a_pool_may_have_settings_of_its_own(coordinator: Coordinator, orders: Database) -> None:
    def configure(connection: psycopg.Connection[Any]) -> None:
        connection.isolation_level = psycopg.IsolationLevel.SERIALIZABLE

    settings = {"autocommit": True, "row_factory": dict_row, "prepare_threshold": 0}
    with ConnectionPool(orders.url, min_size=1, max_size=1, kwargs=settings, configure=configure, open=True) as pool:
        with connected(coordinator, orders.url, pool=pool) as shop, pactum.transaction(), shop.begin() as order:
            row = order.execute("show transaction_isolation").fetchone()
            assert row == {"transaction_isolation": "serializable"}
            add(order, "a")
    assert orders.keys() == ["a"]


def test_the_settings_of_the_login_cannot_hide_a_lost_standby(orders: Database) -> None:
    bad = "-c client_min_messages=error -c synchronous_commit=off -c statement_timeout=1000"
    with pactum.Postgres("orders", orders.url + f"?connect_timeout=3&options={quote(bad)}").control() as connection:
        names = ["client_min_messages", "synchronous_commit", "statement_timeout"]
        rows = [connection.execute(f"show {name}".encode()).fetchone() for name in names]
        assert rows == [("warning",), ("on",), ("0",)]
        assert connection.info.get_parameters()["connect_timeout"] == "3"


async def test_a_blocking_transaction_refuses_asyncio(shop: Shop) -> None:
    with pytest.raises(pactum.PactumError, match="async with pactum.transaction"):
        with pactum.transaction():
            async with shop.orders.begin():
                pass


async def test_a_cancelled_commit_stays_cancelled(
    shop: Shop, orders: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The cause says that the work must not be run again."""
    loop, prepare, causes = asyncio.get_running_loop(), shop.orders.prepare, []

    async def work() -> None:
        try:
            async with pactum.transaction(), shop.orders.begin() as order:
                await order.execute("insert into ledger values ('a', '0', 0)")
        except BaseException as error:
            causes.append(error.__cause__)
            raise

    def cancel(*arguments: Any) -> Any:
        loop.call_soon_threadsafe(task.cancel)
        eventually(task.done)
        return prepare(*arguments)

    monkeypatch.setattr(shop.orders, "prepare", cancel)
    task = asyncio.create_task(work())
    await asyncio.wait([task])
    assert task.cancelled() and isinstance(causes[0], pactum.OutcomeUnknown)
    await asyncio.to_thread(eventually, lambda: orders.keys() == ["a"])


def test_an_interrupted_commit_is_no_abort(shop: Shop, orders: Database, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(*_: object) -> None:
        raise TimeoutError("the task takes too long")

    prepare, before = shop.orders.prepare, signal.signal(signal.SIGUSR1, interrupt)

    def kill(*arguments: Any) -> Any:
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGUSR1)
        time.sleep(0.3)
        return prepare(*arguments)

    monkeypatch.setattr(shop.orders, "prepare", kill)
    try:
        with pytest.raises(pactum.OutcomeUnknown, match="takes too long"), pactum.transaction():
            write(shop.orders, "a")
    finally:
        signal.signal(signal.SIGUSR1, before)
    eventually(lambda: orders.keys() == ["a"])


def test_an_abandoned_statement_is_cancelled(shop: Shop, orders: Database) -> None:
    """A signal handler that raises leaves it running. It would keep the locks until the deadline."""

    def interrupt(*_: object) -> None:
        raise TimeoutError("the task takes too long")

    def kill() -> None:
        eventually(lambda: bool(orders.run(sleeping)))
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGUSR1)

    sleeping = "select 1 from pg_stat_activity where query = 'select pg_sleep(600)' and wait_event = 'PgSleep'"
    before = signal.signal(signal.SIGUSR1, interrupt)
    try:
        with ThreadPoolExecutor() as threads, pytest.raises(TimeoutError), pactum.transaction(timeout=600):
            with shop.orders.begin() as order:
                add(order, "a")
                threads.submit(kill)
                order.execute("select pg_sleep(600)")
        eventually(lambda: not orders.run(sleeping))
    finally:
        signal.signal(signal.SIGUSR1, before)
        orders.run(sleeping.replace("1", "pg_terminate_backend(pid)"))
    assert orders.keys() == []


@pytest.mark.parametrize("enlisted", [False, True])
def test_an_abort_reaches_a_branch_that_the_commit_would_name(
    enlisted: bool, shop: Shop, orders: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The abort names no branch, like that of an operator. It comes before the branch is enlisted, or afterwards."""
    answered, answer = threading.Event(), Stream.answered

    def abort() -> None:
        shop.pactum.transaction()._abort(pactum.Context(tx._id, 600), KeyError())

    monkeypatch.setattr(Stream, "answered", lambda *arguments: (answer(*arguments), answered.set()))
    with ThreadPoolExecutor() as threads, pytest.raises((psycopg.errors.QueryCanceled, pactum.Aborted)):
        with pactum.transaction(timeout=600) as tx:
            if enlisted:
                threads.submit(lambda: answered.wait(PATIENCE) and abort())
            else:
                abort()
            with shop.orders.begin() as order:
                add(order, "a")
                eventually(lambda: all(work.failure for work in tx._work))
    assert answered.wait(PATIENCE) and orders.keys() == []


def test_a_block_that_begins_during_the_commit_is_refused(shop: Shop, orders: Database) -> None:
    """The commit would not name its branch, and the coordinator has not heard of it."""

    class Lock:
        """Lets the transaction end just before the block is noted."""

        def __enter__(self) -> None:
            tx._lock = lock
            transaction.__exit__(None, None, None)

        def __exit__(self, *_: object) -> None:
            pass

    transaction = pactum.transaction()
    tx = transaction.__enter__()
    lock, tx._lock = tx._lock, Lock()
    with pytest.raises(pactum.PactumError, match="has ended"), shop.orders.begin(tx) as order:
        add(order, "a")
    assert orders.keys() == []


def test_a_block_may_rename_its_session(shop: Shop, orders: Database) -> None:
    with pactum.transaction(), shop.orders.begin() as order:
        order.execute("set local application_name = 'report'")
        add(order, "a")
    assert orders.keys() == ["a"]


def test_a_block_may_end_in_another_thread(shop: Shop, orders: Database) -> None:
    """As a dependency of FastAPI that yields."""
    transaction = pactum.transaction()
    with ThreadPoolExecutor(1) as thread:
        tx = thread.submit(contextvars.copy_context().run, transaction.__enter__).result()
        write(shop.orders, "a", tx)
        thread.submit(contextvars.copy_context().run, transaction.__exit__, None, None, None).result()
    assert orders.keys() == ["a"]


STUCK = """
import sys, threading, time, pactum

class Database(pactum.Postgres):
    def prepare(self, *arguments):
        waits.set()
        time.sleep(1000)

def work():
    with pactum.transaction(), database.begin():
        pass

pactum._participant.OPEN_WAIT = 0.1
waits, database = threading.Event(), Database("orders", sys.argv[2])
pactum.connect(sys.argv[1], databases=[database])
threading.Thread(target=work, daemon=True).start()
waits.wait()
"""


def test_the_end_of_the_process_waits_for_no_standby(coordinator: Coordinator, orders: Database) -> None:
    """A PREPARE waits for it without a limit."""
    command = [sys.executable, "-c", STUCK, coordinator.url, orders.url]
    result = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)
    assert (result.returncode, result.stderr) == (0, "some work did not end in time: its open branches abort\n")


def test_threads_at_once(shop: Shop, orders: Database, stock: Database) -> None:
    def work(thread: int) -> None:
        for number in range(10):
            with pactum.transaction():
                for database in (shop.orders, shop.stock):
                    with database.begin() as connection:
                        connection.execute("insert into ledger values (%s, '0', 0)", [f"{thread}.{number}"])

    side_by_side(2, work, range(2))
    expected = sorted(f"{thread}.{number}" for thread in range(2) for number in range(10))
    agree(orders, stock, expected)


def test_a_swallowed_database_error_aborts(shop: Shop, orders: Database, stock: Database) -> None:
    """PostgreSQL answers PREPARE TRANSACTION with ROLLBACK then, which is no error."""
    with pytest.raises(psycopg.errors.InFailedSqlTransaction), pactum.transaction():
        write(shop.orders, "a")
        with shop.stock.begin() as shelf:
            add(shelf, "a")
            with pytest.raises(psycopg.errors.UndefinedTable):
                shelf.execute("select * from nowhere")
    agree(orders, stock, [])


def test_a_block_whose_exception_is_swallowed_aborts(shop: Shop, orders: Database, stock: Database) -> None:
    with (
        pytest.raises(pactum.Aborted, match="stock: its work failed with KeyError: 'no more lamps'"),
        pactum.transaction(),
    ):
        write(shop.orders, "a")
        with pytest.raises(KeyError), shop.stock.begin() as shelf:
            add(shelf, "a")
            raise KeyError("no more lamps")
    agree(orders, stock, [])


def test_a_conflict_that_is_swallowed_can_be_retried(shop: Shop) -> None:
    """As if a service answers with an error, and its caller looks only at the end of the transaction."""
    conflict = psycopg.errors.LockNotAvailable
    with pytest.raises(pactum.Aborted, match="LockNotAvailable") as aborted, pactum.transaction():
        with pytest.raises(conflict), shop.orders.begin():
            raise conflict
    assert aborted.value.can_retry


def test_a_no_at_the_vote_aborts_both(shop: Shop, orders: Database, stock: Database) -> None:
    with pytest.raises(pactum.Aborted, match="odd_number_key") as aborted, pactum.transaction():
        write(shop.orders, "a")
        with shop.stock.begin() as shelf:
            shelf.execute("insert into odd values (1)")  # checked only when it is prepared
    assert not aborted.value.can_retry
    eventually(lambda: not orders.prepared())
    assert orders.keys() == []


def unguarded(connection: psycopg.Connection[Any], query: str) -> None:
    """Runs a statement through libpq, past the SDK's check that refuses COMMIT and ROLLBACK."""
    connection.pgconn.exec_(query.encode())


def test_a_commit_inside_the_block_is_noticed(shop: Shop, orders: Database) -> None:
    with pytest.raises(pactum.PactumError, match="do not call commit"), pactum.transaction():
        with shop.orders.begin() as order:
            add(order, "a")
            psycopg.ClientCursor(order).execute("close all; commit; begin")
            add(order, "b")
    assert orders.keys() == ["a"]


def test_a_commit_after_the_block_is_noticed(shop: Shop, orders: Database) -> None:
    with pytest.raises(pactum.Aborted, match="ended after the block"), pactum.transaction():
        with shop.orders.begin() as order:
            add(order, "a")
        unguarded(order, "rollback")
        add(order, "b")
    assert orders.keys() == []


def test_a_database_that_cannot_be_reached_aborts(shop: Shop, orders: Database, stock: Database) -> None:
    """Also if the application ignores that."""
    with pactum.transaction(), shop.stock.begin():
        pass
    shop.stock.own._given = lambda: stock.at(free_port())
    with pytest.raises(pactum.Aborted, match="stock: its work failed with OperationalError"), pactum.transaction():
        write(shop.orders, "a")
        with pytest.raises(psycopg.OperationalError), shop.stock.begin():
            pass
    agree(orders, stock, [])


def test_work_in_an_event_loop_that_has_stopped_aborts(shop: Shop, orders: Database) -> None:
    """As in a view of Flask with `async def`. The end of the process must not wait for the loop either."""
    for close in (True, False):
        loop = asyncio.new_event_loop()
        with pytest.raises(pactum.Aborted, match="use `with` instead"), pactum.transaction() as tx:
            tx._blocks = False  # The caller is another process.
            loop.run_until_complete(write_async(shop.orders, "a", tx))
            if close:
                loop.close()
        loop.close()
    assert orders.keys() == []


def test_work_that_is_not_done_aborts(shop: Shop, orders: Database) -> None:
    with pytest.raises(pactum.Aborted, match="orders: commit was requested before its work was done"):
        with pactum.transaction() as tx:
            unfinished = shop.orders.begin(tx)
            add(unfinished.__enter__(), "a")
    with pytest.raises(pactum.Aborted, match="ended before the work"):
        unfinished.__exit__(None, None, None)
    assert orders.keys() == []


def test_a_deadlock_across_databases_ends(shop: Shop, orders: Database, stock: Database) -> None:
    """Each transaction waits for the other, so at least one must abort at its lock timeout."""
    barrier, failures = threading.Barrier(2), []

    def work(first: pactum.Postgres, second: pactum.Postgres, key: str) -> None:
        try:
            with pactum.transaction(timeout=3):
                write(first, key)
                barrier.wait()
                write(second, key)
        except (pactum.PactumError, psycopg.Error, threading.BrokenBarrierError) as error:
            barrier.abort()  # if this machine was too slow for the first branch
            failures.append(error)

    side_by_side(2, work, [shop.orders, shop.stock], [shop.stock, shop.orders], "ab")
    assert failures
    eventually(lambda: not orders.prepared() and not stock.prepared())
    assert orders.keys() == stock.keys() and len(orders.keys()) + len(failures) == 2


@pytest.mark.parametrize(
    "step", ["vote-received:1", "decision-handed-over:1", "decision-durable:1", "decision-sent:1", "branch-finished:1"]
)
def test_the_coordinator_dies(step: str, own_coordinator: Coordinator, orders: Database, stock: Database) -> None:
    own_coordinator.kill_at(step)
    shop = Shop(own_coordinator, orders, stock)
    restarting = threading.Thread(target=own_coordinator.restart)
    restarting.start()
    committed = True
    try:
        with pactum.transaction():
            write(shop.orders, "a")
            write(shop.stock, "a")
    except pactum.Aborted:
        committed = False
    restarting.join()
    agree(orders, stock, ["a"] * committed)
    commit(shop.orders, "b")
    assert "b" in orders.keys()
    shop.pactum.close()

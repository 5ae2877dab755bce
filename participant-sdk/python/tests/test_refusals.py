"""What is refused because it would commit a part of the work, and the commit order."""

import pytest
from conftest import Shop
from kit import IS_FULL, side_by_side
from support import Coordinator, Database, add, write

import pactum


def test_a_lock_in_the_outer_database_guards_the_inner_one(shop: Shop, stock: Database) -> None:
    def count(_: int) -> None:
        with pactum.transaction() as tx, shop.orders.begin() as order, shop.stock.begin() as shelf:
            order.execute("update accounts set balance = balance + 1")
            (balance,) = shelf.execute("select balance from accounts").fetchone() or ()
            shelf.execute("update accounts set balance = %s", [balance + 1])
        assert tx.unfinished == ()

    times = 60 if IS_FULL else 16
    side_by_side(4, count, range(times))
    assert stock.run("select balance from accounts") == [(1000 + times,)]


def test_a_block_is_joined_or_refused(postgres: pactum.Postgres, orders: Database) -> None:
    with pytest.raises(pactum.Refused, match="no transaction to join"), pactum.transaction(join=True):
        pass
    with pytest.raises(pactum.Refused, match="is open already"), pactum.transaction(), pactum.transaction():
        write(postgres, "alone")
    with pytest.raises(pactum.Aborted, match="is open already"), pactum.transaction():
        write(postgres, "half")
        with pytest.raises(pactum.Refused), pactum.transaction():
            pass
    with pactum.transaction(), pactum.transaction(join=False), postgres.begin() as order:
        add(order, "a")
    assert orders.keys() == ["a"]


def test_work_in_two_processes_aborts(postgres: pactum.Postgres, orders: Database) -> None:
    with pytest.raises(pactum.Aborted, match="is split"), pactum.transaction() as tx:
        write(postgres, "a")
        tx.header()
        tx.record([f"{1:016x}:orders:{1:032x}:0"])
    assert orders.keys() == []


def test_no_statement_runs_after_a_rollback(postgres: pactum.Postgres, orders: Database) -> None:
    with pytest.raises(pactum.PactumError, match="is refused"), pactum.transaction(), postgres.begin() as order:
        order.execute("savepoint own; rollback to own; select 1")
        order.execute("rollback; update accounts set balance = 0")
    assert orders.run("select balance from accounts") == [(1000,)]


def test_an_unknown_order_is_refused(shop: Shop) -> None:
    with pytest.raises(pactum.Refused, match="bounded, unlimited or none"):
        pactum.transaction(commit_order="sideways")  # type: ignore[arg-type]


def test_only_the_strict_mode_can_be_asked_for(coordinator: Coordinator) -> None:
    pactum.connect(coordinator.url, strict=True).close()
    with pytest.raises(pactum.Refused, match="remove strict=False"):
        pactum.connect(coordinator.url, strict=False)


@pytest.mark.parametrize(("variant", "is_declared"), [("8", False), ("c", True)])
def test_a_second_call_to_a_gateway_needs_a_declaration(variant: str, is_declared: bool) -> None:
    context = pactum.Context.parse(f"{1:032x}-{1:016x}{variant}{1:015x}-1000")
    for number in range(2):
        context.record([f"6a7e3a{number:010x}:django:{1:032x}:0"])
    reason = dict(context.response_headers()).get("pactum-aborted")
    assert reason is None if is_declared else "separate_branches=True" in str(reason)

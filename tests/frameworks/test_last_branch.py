"""Tests that the packages let a branch in the log's database commit together with the decision.

The fixture `shop` is a *driver*, which runs the steps of steps.py. Its pool `stock` leads to the database `fourth`,
where its gateways keep their log. It reaches one gateway at a time, through the proxy `shop.front`.
"""

import signal

import pytest
from clients import Driver
from kit import LIMIT, Proxy, side_by_side
from kit.sql import value
from steps import atomic, both_now, each_database, fails, hook, lock, note, sql, write

pytestmark = [pytest.mark.packages, pytest.mark.postgres("orders", "stock")]

WERE_LAST = "SELECT count(*) FROM notes n JOIN pactum.decisions d ON d.xmin = n.xmin"


@pytest.fixture
def shop(variant, stage):
    with Proxy(stage.add_gateway(log="fourth")) as front:
        with Driver(variant, stage, front.port, {"stock": ("fourth", 8)}) as started:
            started.front = front
            yield started
            print(started.printed())
        stage.proxy.before_request = None
        stage.expect()
        stage.stop_gateway(*front.targets)
    stage.direct["fourth"].execute("DROP SCHEMA pactum CASCADE")


def test_the_second_database_commits_with_the_decision(shop, stage):
    numbers = range(1, 25)
    side_by_side(8, lambda n: shop.run(atomic(*both_now(n), lock("orders"), lock("stock"), retries=0)), numbers)
    assert value(stage.direct["fourth"], WERE_LAST) == len(numbers)
    stage.expect(numbers, fourth=numbers)


@each_database
def test_a_deferred_constraint_keeps_its_error(shop, db):
    with fails("notes_n_key") as failure:
        shop.run(atomic(*both_now(1), hook(note("hook")), write(db, 1)))
    assert (failure.value.notes, failure.value.receipt or None) == ([], None)


def test_a_branch_that_cannot_be_prepared_keeps_its_error(shop):
    with fails("cannot PREPARE") as failure:
        shop.run(atomic(*both_now(1), sql("stock", "CREATE TEMPORARY TABLE scratch ()")))
    assert "the transaction has aborted" not in str(failure.value)


def test_a_commit_whose_answer_is_lost_succeeds(shop, stage):
    was_cut = stage.once_before("fourth", "EXECUTE pactum_decide", shop.front.cut)
    assert shop.run(atomic(note("run"), *both_now(1), hook(note("hook")))) == ["run", "hook"]
    assert was_cut.is_set()
    stage.expect([1], fourth=[1])


@pytest.mark.parametrize(
    ("database", "statement"),
    [("orders", "PREPARE TRANSACTION"), ("fourth", "EXECUTE pactum_decide"), ("orders", "COMMIT PREPARED")],
)
def test_the_sale_happens_once_if_its_gateway_is_killed(shop, stage, database, statement):
    [victim], survivor = shop.front.targets, stage.add_gateway(log="fourth")

    def kill():
        shop.front.targets = [survivor]
        stage.stop_gateway(victim, signal.SIGKILL)

    was_killed = stage.once_before(database, statement, kill)
    assert shop.run(atomic(*both_now(1), hook(note("hook")), retries=3)) == ["hook"]
    assert was_killed.wait(LIMIT)
    stage.expect([1], fourth=[1])

"""Tests each client library with lost connections, lost answers to a commit, and killed or restarted gateways.

The fixture `app` is a *driver*: a small web service that uses Pactum through one framework, and runs the *steps*
(instructions, see steps.py) that a test sends it. The fixture `stage` has the database server, two gateways and a load
balancer.
"""

import itertools
import signal
import threading

import pytest
from clients import PACKAGES
from kit import LIMIT, Clients, side_by_side
from steps import atomic, both, both_now, caught, each_database, fails, hook, insert, lock, note, transaction


@each_database
def test_nothing_commits_after_a_lost_connection(app, stage, db):
    lose = caught(transaction(db, stage.visit(stage.balancer.cut), lock(db)))
    with fails():
        app.run(atomic(*both_now(1), lose, *map(caught, both_now(2) * 2), retries=0))


@pytest.mark.packages
def test_a_pool_full_of_closed_connections_fails_no_request(app, stage):
    meet = stage.visit(threading.Barrier(8, timeout=LIMIT).wait)
    side_by_side(8, lambda n: app.run(atomic(*both_now(n), meet)), range(1, 9))
    stage.balancer.cut()
    assert app.run(atomic(note("run"), *both_now(9), retries=0)) == ["run"]
    stage.expect(range(1, 10), range(1, 10))


@pytest.mark.packages
@pytest.mark.not_django("Django itself logs in, once")
def test_a_login_that_is_reset_fails_no_request(app, stage):
    def reset(_database, _piece):
        stage.balancer.before_request = None
        stage.balancer.cut()

    stage.balancer.cut()
    stage.balancer.before_request = reset
    app.run(atomic(insert("orders", 1), retries=0))
    assert stage.balancer.before_request is None
    stage.expect([1])


def test_a_commit_whose_answer_is_lost_succeeds(app, stage):
    was_cut = stage.once_before("stock", "COMMIT PREPARED", stage.balancer.cut)
    assert app.run(atomic(note("run"), *both_now(1), hook(note("hook")))) == ["run", "hook"]
    assert was_cut.is_set()
    stage.expect([1], [1])


def test_without_any_gateway_the_error_has_the_receipt(app, stage):
    stage.once_before("stock", "COMMIT PREPARED", stage.cut_off)
    with fails("OutcomeUnknown") as failure:
        app.run(atomic(note("run"), *both_now(1), hook(note("hook")), retries=3))
    assert failure.value.notes == ["run"]

    stage.restore()
    assert app.run({"op": "outcome", "text": failure.value.receipt}) == ["committed"]
    stage.expect([1], [1])


def kill_gateway_before(stage, statement):
    """Routes all connections to one gateway, and kills that gateway when it sends this statement to `orders`."""
    victim, survivor = stage.balancer.targets
    stage.balancer.targets = [victim]
    stage.balancer.cut()

    def kill():
        stage.balancer.targets = [survivor]
        stage.stop_gateway(victim, signal.SIGKILL)

    return stage.once_before("orders", statement, kill)


def test_a_gateway_is_killed_after_the_decision(app, stage):
    was_killed = kill_gateway_before(stage, "COMMIT PREPARED")
    assert app.run(atomic(note("run"), *both_now(1), hook(note("hook")), retries=3)) == ["run", "hook"]
    assert was_killed.wait(LIMIT)
    stage.expect([1], [1])


def test_a_gateway_is_killed_before_the_decision(app, stage):
    was_killed = kill_gateway_before(stage, "PREPARE TRANSACTION")
    sale = atomic(note("run"), *both_now(1), hook(note("hook")), retries=3)
    if app.client in (*PACKAGES, "django"):
        notes = app.run(sale)
        assert notes[:2] == ["run", "run"] and notes.count("hook") == 1
        stage.expect([1], [1])
    else:
        with fails() as failure:
            app.run(sale)
        assert failure.value.notes == ["run"] and not failure.value.receipt
    assert was_killed.wait(LIMIT)


def test_a_deploy_of_both_gateways_fails_no_request(app, stage):
    numbers, committed = itertools.count(1), []

    def buy():
        app.run(atomic(*both(n := next(numbers))))
        committed.append(n)

    with Clients(buy, buy, pause=0.05) as customers:
        for port in list(stage.balancer.targets):
            customers.wait_for_more(lambda: len(committed), 4)
            stage.stop_gateway(port)
            stage.restore()
        customers.wait_for_more(lambda: len(committed), 4)
    stage.expect(sorted(committed), sorted(committed))

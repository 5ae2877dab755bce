"""Tests each client package as a whole: its linters and unit tests, its installation, and its speed.

A *package* is Pactum's library for SQLAlchemy, Go, Node.js or Spring. Each has a *driver*, which is a small web service
through which the tests use the package, and a script `tasks` that builds, checks and installs it.
"""

import os
import time
from pathlib import Path

import pytest
from clients import Driver, built, task
from kit import INHERITED, ROOT, attempt, run, side_by_side, temporary_directory
from kit.bench import compare, in_turns
from kit.sql import value
from steps import DATABASES, atomic, both_now, insert, plain, repeat, sql

#: The exit status of `tasks readme` if the language's tools cannot install from git.
NOT_POSSIBLE = 77

SPEED_GOAL = 0.9
TWO_DATABASES = {"sale": both_now("NULL"), "read": [sql(db, "SELECT n FROM locks") for db in DATABASES]}

#: The work of a block in one database, and the goal for its rate beside a plain transaction.
ONE_DATABASE = {"reads": (sql("orders", "SELECT 1"), 0.8), "writes": (insert("orders", "NULL"), 0.8)}


def test_linters_and_unit_tests_pass(package):
    run(task(package, "check", built(package)))


@pytest.mark.readme
@pytest.mark.parametrize("source", ["release", "git"])
def test_the_readme_sells_a_lamp(package, stage, source):
    """Installs the package, and runs the first program of its README, which must sell one lamp.

    With the source "git", the package comes from the last commit. With "release", it comes from the folder that the
    variable `RELEASE` names, or else it is packed from the working tree.
    """
    stage.create_example_tables()

    place = ROOT.as_uri() if source == "git" else os.environ.get("RELEASE")
    if not place:
        place = temporary_directory()
        run([Path(ROOT, "participant-sdk", package, "pack"), place])

    port = stage.add_gateway(tls=False)
    command = task(package, "readme", temporary_directory(), place)
    ended = attempt(command, env=INHERITED | {"GATEWAY_PORT": str(port)})
    stage.stop_gateway(port)
    if (ended.code, source) == (NOT_POSSIBLE, "git"):
        pytest.skip("its tools cannot install from git")

    assert ended.code == 0 and "bought a lamp" in ended.stdout, ended.text
    assert value(stage.direct["orders"], "SELECT array_agg(item) FROM orders") == ["lamp"]
    assert value(stage.direct["stock"], "SELECT pieces FROM items WHERE name = 'lamp'") == 999


@pytest.mark.speed
@pytest.mark.packages
@pytest.mark.parametrize("work", TWO_DATABASES)
def test_speed_beside_the_same_calls_by_hand(variant, stage, capsys, work):
    """Prints the package's throughput relative to the same SQL calls without the package.

    A low ratio does not fail the test. The variable `BENCHMARK` tells the driver that it is being measured.
    """
    in_flight, sales = 4, 50
    warm_up, rounds = int(os.environ.get("WARM_UP", 1)), int(os.environ.get("ROUNDS", 5))

    def rate(op):
        began = time.monotonic()
        side_by_side(in_flight, app.run, [repeat(sales, {"op": op, "steps": TWO_DATABASES[work]})] * in_flight)
        return in_flight * sales / (time.monotonic() - began)

    port = stage.add_gateway(server_port=stage.server.port)
    with Driver(variant, stage, port, BENCHMARK="1") as app:
        packaged, by_hand = in_turns(rate, ["atomic", "by_hand"], rounds, warm_up)
    stage.stop_gateway(port)

    written = 2 * (warm_up + rounds) * in_flight * sales if work == "sale" else 0
    for db in DATABASES:
        assert stage.direct[db].execute("DELETE FROM notes").rowcount == written
    with capsys.disabled():
        print(flush=True)
        compare(f"{variant}, a {work}, to the calls by hand", packaged, by_hand, SPEED_GOAL)


@pytest.mark.speed
@pytest.mark.only("go", "node")
@pytest.mark.parametrize("work", ONE_DATABASE)
def test_speed_in_one_database_beside_a_plain_transaction(variant, stage, capsys, work):
    """Prints the throughput of a block relative to the framework's own transaction, both through the gateway."""
    in_flight, times = 16, 50
    warm_up, rounds = int(os.environ.get("WARM_UP", 1)), int(os.environ.get("ROUNDS", 5))
    step, goal = ONE_DATABASE[work]
    forms = {"block": atomic(step), "plain": plain("orders", step)}

    def rate(form):
        began = time.monotonic()
        side_by_side(in_flight, app.run, [repeat(times, forms[form])] * in_flight)
        return in_flight * times / (time.monotonic() - began)

    port = stage.add_gateway(server_port=stage.server.port)
    with Driver(variant, stage, port, {"orders": ("orders", in_flight)}, BENCHMARK="1") as app:
        blocks, plains = in_turns(rate, list(forms), rounds, warm_up)
    stage.stop_gateway(port)

    written = 2 * (warm_up + rounds) * in_flight * times if work == "writes" else 0
    assert stage.direct["orders"].execute("DELETE FROM notes").rowcount == written
    with capsys.disabled():
        print(flush=True)
        compare(f"{variant}, a block that {work} one database, to a plain transaction", blocks, plains, goal)

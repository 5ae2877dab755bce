"""Each package as a whole: its own checks, its installation, and its speed."""

import os
import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from clients import HERE, Driver, built, task
from gateway_stage import ENVIRONMENT, postgres, processes
from stage import value
from steps import DATABASES, both_now, repeat

ROOT = HERE.parents[1]

#: The exit status of `tasks readme` if the language's tools cannot install from git.
NOT_POSSIBLE = 77

SPEED_GOAL = 0.9


def test_linters_and_unit_tests_pass(package):
    processes.run(task(package, "check", built(package)), env=ENVIRONMENT)


@pytest.mark.readme
@pytest.mark.parametrize("source", ["release", "git"])
def test_the_readme_sells_a_lamp(package, stage, source):
    """`RELEASE` may name the folder of a release. From git, the last commit is installed."""
    for db, table in ("orders", "orders"), ("stock", "items"):
        stage.direct[db].execute(f"DROP TABLE IF EXISTS {table}")
        stage.direct[db].execute((ROOT / f"examples/gateway/{db}.sql").read_text())

    place = ROOT.as_uri() if source == "git" else os.environ.get("RELEASE")
    if not place:
        place = postgres.temporary_directory()
        processes.run([Path(ROOT, "participant-sdk", package, "pack"), place], env=ENVIRONMENT)

    port = stage.start_gateway(tls=False)
    command = task(package, "readme", postgres.temporary_directory(), place)
    ended = subprocess.run(command, env=ENVIRONMENT | {"GATEWAY_PORT": str(port)}, stdout=subprocess.PIPE, text=True)
    stage.stop_gateway(port)
    if (ended.returncode, source) == (NOT_POSSIBLE, "git"):
        pytest.skip("its tools cannot install from git")

    assert ended.returncode == 0 and "bought a lamp" in ended.stdout, ended.stdout
    assert value(stage.direct["orders"], "SELECT array_agg(item) FROM orders") == ["lamp"]
    assert value(stage.direct["stock"], "SELECT pieces FROM items WHERE name = 'lamp'") == 999


@pytest.mark.speed
@pytest.mark.packages
def test_speed_beside_the_same_calls_by_hand(variant, stage, capsys):
    """Reports the median of short rounds in alternating order. The driver gets the variable `BENCHMARK`."""
    in_flight, sales = 4, 50
    warm_up, rounds = int(os.environ.get("WARM_UP", 1)), int(os.environ.get("ROUNDS", 5))

    def rate(op):
        began = time.monotonic()
        list(threads.map(app.run, [repeat(sales, {"op": op, "steps": both_now("NULL")})] * in_flight))
        return in_flight * sales / (time.monotonic() - began)

    port = stage.start_gateway(server_port=stage.server.port)
    with Driver(variant, stage, port, BENCHMARK="1") as app, ThreadPoolExecutor(in_flight) as threads:
        orders = [("atomic", "by_hand")[:: (-1) ** number] for number in range(warm_up + rounds)]
        rates = [{op: rate(op) for op in order} for order in orders][warm_up:]
    stage.stop_gateway(port)

    for db in DATABASES:
        assert stage.direct[db].execute("DELETE FROM notes").rowcount == 2 * len(orders) * in_flight * sales
    ratio = statistics.median(each["atomic"] / each["by_hand"] for each in rates)
    by_hand = statistics.median(each["by_hand"] for each in rates)
    with capsys.disabled():
        verdict = "goal missed: " if ratio < SPEED_GOAL else ""
        print(f"\n{verdict}{variant} has {ratio:.2f} of {by_hand:.0f}/s by hand; the goal is {SPEED_GOAL}")

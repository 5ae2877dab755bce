"""Random views run side by side through two gateways, while commits are late. Their rows are those of a serial run.

PACTUM_SEED_BASE chooses other seeds. A seed fixes the views and the delays, but not which thread is faster.
"""

import os
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, nullcontext
from pprint import pformat
from random import Random

import pytest
from django.db import connections
from django.test import override_settings
from kit import IS_FULL, until
from planned_views import Run, clear_texts, site, tables, texts, use_gateways
from stalls import NAMES
from support import sql
from view_plans import LOCKS, Append, Block, Lock, Planner, View, serial_texts

from pactum_django import gateway

FIRST_SEED = int(os.environ.get("PACTUM_SEED_BASE", 0))
SEEDS = range(FIRST_SEED, FIRST_SEED + (200 if IS_FULL else 5))
VIEWS = 12
#: Seconds, one for each database. The longest lets the next holder of a lock run several statements.
DELAYS = 0.01, 0.08, 0.15


class NotSerial(AssertionError):
    pass


@pytest.fixture(scope="module")
def send(stalls):
    """Gives a `Run` to one of four threads in turn. Two have one gateway each, and the others use both."""
    one, two = stalls.port, stalls.second_port
    with tables(), site() as serve, ExitStack() as stack:
        threads = []
        for ports in ((one, one, one), (two, two, two), (one, two, one), (two, two, one)):
            thread = stack.enter_context(ThreadPoolExecutor(1, initializer=use_gateways, initargs=[ports]))
            stack.callback(thread.submit, connections.close_all)
            threads.append(thread)
        yield lambda turn, run: threads[turn % len(threads)].submit(serve, run)


def check(requests):
    """Takes the `Run` of each future. No request has failed, and the rows are those of a serial run."""
    wait(requests)
    for request, run in requests.items():
        if error := request.exception():
            raise AssertionError(f"This view has failed:\n{pformat(run.view)}") from error
    views = [run.view for run in sorted(set(requests.values()), key=lambda run: run.locked_at)]
    found = texts()
    expected = serial_texts(views)
    if wrong := [f"{key}: {found[key]!r}, not {text!r}" for key, text in expected.items() if found[key] != text]:
        raise NotSerial("\n".join([*wrong, pformat(views, width=160)]))


def run_seed(seed, stalls, send):
    random = Random(seed)
    planner = Planner(random)
    runs = [Run(planner.view(f"v{number}")) for number in range(VIEWS)]
    # A request with a key may come twice, in different threads.
    sent = [run for run in runs for _ in range(random.randint(1, 2) if run.view.has_key else 1)]
    delays = dict(zip(NAMES.values(), random.sample(DELAYS, len(DELAYS)), strict=True))
    # The database of a job queue commits first, whatever the blocks say.
    settings = {"PACTUM_JOB_QUEUE": "default"} if seed % 3 == 2 else {}
    clear_texts()
    late_before = stalls.late.total()
    with stalls.delayed(**delays), override_settings(**settings):
        check({send(turn, run): run for turn, run in enumerate(sent)})
    assert stalls.late.total() > late_before, "no commit was delayed"


@pytest.mark.parametrize("seed", SEEDS)
def test_the_rows_are_those_of_a_serial_run(seed, stalls, send):
    run_seed(seed, stalls, send)


@pytest.mark.parametrize("waits", [True, False])
@pytest.mark.parametrize("how", LOCKS if IS_FULL else LOCKS[-1:])
def test_the_check_fails_only_without_the_wait(how, waits, stalls, send, monkeypatch):
    # The lock is in the inner database, so it is free while the commit of the outer one is held.
    block = Block(False, ("third", "stock"), (Lock(0, "stock", how), Append(0, "third", "third")))
    first, second = (Run(View(name, "middleware", False, (block,))) for name in ("first", "second"))
    is_waiting = threading.Event()
    catch_up = gateway.catch_up

    def observed(database, seen):
        if database.alias == "third" and second.locked_at:
            is_waiting.set()
        return catch_up(database, seen)

    def is_about_to_overwrite():
        return sql("log", "SELECT 1 FROM pg_stat_activity WHERE datname = 'third' AND wait_event = 'transactionid'")

    clear_texts()
    monkeypatch.setattr(gateway, "catch_up", observed if waits else lambda *_: "ok")
    with stalls.held("third"):
        requests = {send(0, first): first}
        stalls.wait_until_held("third")
        requests[send(1, second)] = second
        until("the second view waits", lambda: is_waiting.is_set() or is_about_to_overwrite())
    with nullcontext() if waits else pytest.raises(NotSerial, match="'second:0 ', not 'first:0 second:8 '"):
        check(requests)


if IS_FULL:

    def test_the_random_views_need_the_wait(stalls, send, monkeypatch):
        monkeypatch.setattr(gateway, "catch_up", lambda *_: "ok")
        with pytest.raises(NotSerial):
            for seed in SEEDS:
                run_seed(seed, stalls, send)

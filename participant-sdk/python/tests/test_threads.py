"""Logging handlers that raise, and threads that fail."""

import logging
import threading
from collections.abc import Iterator
from unittest.mock import Mock

import pytest
from support import PATIENCE, Coordinator, Database, commit, connected, eventually

import pactum
from pactum._participant import Participant
from pactum._threads import Threads


class FullDisk(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self.files: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.files.append(record.filename)
        raise OSError("no space left on device")


@pytest.fixture
def handler() -> Iterator[FullDisk]:
    handler = FullDisk()
    logging.getLogger("pactum").addHandler(handler)
    yield handler
    logging.getLogger("pactum").removeHandler(handler)


def test_a_handler_that_raises_does_not_end_the_stream(
    own_coordinator: Coordinator, orders: Database, handler: FullDisk
) -> None:
    with connected(own_coordinator, orders.url) as database:
        own_coordinator.kill()
        eventually(lambda: "_stream.py" in handler.files)
        own_coordinator.restart()
        commit(database, "after")
    assert orders.keys() == ["after"]
    assert "_threads.py" not in handler.files, "a thread has failed"


def test_a_scan_that_fails_starts_again(
    coordinator: Coordinator, orders: Database, handler: FullDisk, monkeypatch: pytest.MonkeyPatch
) -> None:
    step = Mock(side_effect=MemoryError)
    monkeypatch.setattr(Participant, "_give_up", step)
    with pactum.connect(coordinator.url, databases=[pactum.Postgres("orders", orders.url)]):
        eventually(lambda: step.call_count > 1)
    assert "_threads.py" in handler.files


def test_a_worker_outlasts_its_work() -> None:
    threads = Threads(1, "test")
    threads.start(Mock(side_effect=SystemExit))
    assert threads.submit(int, "7").result(PATIENCE) == 7
    threads.close(0)


def test_a_thread_that_could_not_start_is_not_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    threads = Threads(1, "test")
    with monkeypatch.context() as patched:
        patched.setattr(threading.Thread, "start", Mock(side_effect=RuntimeError("can't start new thread")))
        with pytest.raises(RuntimeError):
            threads.submit(int)
    assert threads.submit(int, "7").result(PATIENCE) == 7
    threads.close(0)

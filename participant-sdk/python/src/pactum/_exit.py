"""Lets the branches of this process end before the process does, in each way in which a worker usually stops."""

from __future__ import annotations

import atexit
import contextlib
import os
import signal
import sys
import threading
import time
from collections.abc import Iterator
from typing import Protocol
from weakref import WeakSet


class Finishing(Protocol):
    """A participant."""

    def finish(self) -> None: ...


_participants: WeakSet[Finishing] = WeakSet()
#: When each running request began.
_requests: dict[object, float] = {}
_is_exiting = threading.Event()


def has_ended() -> bool:
    """Whether the program has ended, and the process only waits."""
    return _is_exiting.is_set() or not threading.main_thread().is_alive()


@contextlib.contextmanager
def request() -> Iterator[None]:
    """Surrounds a caller's request, or a transaction's begin. A stop waits for it, although it has no branch yet."""
    key = object()
    _requests[key] = time.monotonic()
    try:
        yield
    finally:
        _requests.pop(key, None)


def has_request_from_before(moment: float) -> bool:
    """Whether a request still runs that began before this moment."""
    return any(since <= moment for since in _requests.copy().values())


def finish_at_exit(participant: Finishing) -> None:
    """Makes the end of the process wait for this participant."""
    _participants.add(participant)

    # A program with a handler of its own exits normally afterwards.
    if threading.current_thread() is threading.main_thread() and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
        with contextlib.suppress(ValueError):  # Only the main interpreter has signals.
            signal.signal(signal.SIGTERM, _terminated)

    # The workers of multiprocessing skip atexit.
    if (util := sys.modules.get("multiprocessing.util")) and sys.modules["multiprocessing"].parent_process():
        util.Finalize(None, _exiting, exitpriority=0)


def finish() -> None:
    """Waits for the branches of all participants."""
    for participant in list(_participants):
        participant.finish()


@atexit.register
def _exiting() -> None:
    _is_exiting.set()
    finish()


def _terminated(*_: object) -> None:
    """Postpones the default effect of SIGTERM. A second signal has it at once."""

    def finish_and_die() -> None:
        try:
            finish()
        finally:
            os.kill(os.getpid(), signal.SIGTERM)

    # A later handler may call this one, and then decides itself when to exit.
    if _remove_handler():
        # The main thread must go on, since it may be working on a branch.
        threading.Thread(target=finish_and_die, name="pactum-exit").start()


def _remove_handler() -> bool:
    """Returns whether SIGTERM was handled here."""
    if is_ours := signal.getsignal(signal.SIGTERM) is _terminated:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
    return is_ours


def forked() -> None:
    """Call this in a child, which has none of its parent's work."""
    _participants.clear()
    _requests.clear()
    _remove_handler()

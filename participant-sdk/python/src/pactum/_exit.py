"""Delays the exit of this process until its branches have ended.

This covers the usual ways in which a worker stops: a normal exit, SIGTERM, and the end of a `multiprocessing` worker.
"""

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
    """A participant. Its `finish` waits until its branches have ended, and its `halt` ends its timers."""

    def finish(self) -> None: ...

    def halt(self) -> None: ...


_participants: WeakSet[Finishing] = WeakSet()
#: The start time of each running request.
_requests: dict[object, float] = {}
_is_exiting = threading.Event()


def has_ended() -> bool:
    """Whether the main program has ended, so that the process is only waiting for its branches."""
    return _is_exiting.is_set() or not threading.main_thread().is_alive()


@contextlib.contextmanager
def request() -> Iterator[None]:
    """Records that a request from a calling service, or the begin of a transaction, is running.

    A stopping process waits until the `with` block ends, even if the request has no branch yet.
    """
    key = object()
    _requests[key] = time.monotonic()
    try:
        yield
    finally:
        _requests.pop(key, None)


def has_request_from_before(moment: float) -> bool:
    """Whether a request that began before `moment` is still running."""
    return any(since <= moment for since in _requests.copy().values())


def finish_at_exit(participant: Finishing) -> None:
    """Makes this process wait at its exit until the branches of this participant have ended."""
    _participants.add(participant)

    # Handle SIGTERM only if the program does not. A program with its own handler exits normally, which runs atexit.
    if threading.current_thread() is threading.main_thread() and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
        with contextlib.suppress(ValueError):  # Only the main interpreter has signals.
            signal.signal(signal.SIGTERM, _terminated)

    # The workers of multiprocessing skip atexit handlers, so register a finalizer of multiprocessing as well.
    if (util := sys.modules.get("multiprocessing.util")) and sys.modules["multiprocessing"].parent_process():
        util.Finalize(None, _exiting, exitpriority=0)


def finish() -> None:
    """Waits for the branches of all participants."""
    for participant in list(_participants):
        participant.finish()


def _exiting() -> None:
    _is_exiting.set()
    finish()


class _ExitHandler:
    """Waits for the branches, and halts the participants once the program's other exit handlers have run too.

    Python may end a thread that wakes up during the exit. If that thread has used libpq, and ends just while
    OpenSSL cleans up, the process crashes. So such a thread must not sleep on a timer until that last moment.
    """

    def __call__(self) -> None:
        _exiting()

    def __del__(self) -> None:
        # `atexit` drops its handlers after calling the last one. Later, an ended thread could still hold a lock.
        if _is_exiting.is_set() and not sys.is_finalizing():
            for participant in list(_participants):
                participant.halt()


atexit.register(_ExitHandler())


def _terminated(*_: object) -> None:
    """Handles SIGTERM: waits for the branches, and then lets the signal kill the process.

    A second SIGTERM kills it at once.
    """

    def finish_and_die() -> None:
        try:
            finish()
        finally:
            os.kill(os.getpid(), signal.SIGTERM)

    # The program may have installed its own SIGTERM handler later, and call ours from there. Then do nothing, because
    # the program decides when to exit.
    if _remove_handler():
        # Wait in another thread, because the main thread may be working on a branch and must be able to complete that
        # work.
        threading.Thread(target=finish_and_die, name="pactum-exit").start()


def _remove_handler() -> bool:
    """Restores the default action of SIGTERM if our handler is installed. Returns whether it was."""
    if is_ours := signal.getsignal(signal.SIGTERM) is _terminated:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
    return is_ours


def forked() -> None:
    """Resets this module in a forked child, which must not wait for its parent's branches."""
    _participants.clear()
    _requests.clear()
    _remove_handler()

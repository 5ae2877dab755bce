"""This process: its name, and the kinds of process in which gRPC would hang or lose answers."""

import contextlib
import os
import socket
import sys
import time
from pathlib import Path

from .errors import Refused

#: The connections to coordinators that use gRPC, each with its process.
_users: dict[object, int] = {}

#: After its last channel is closed, gRPC stops in the background. That takes milliseconds, and at most so long.
STOP_WAIT = 2.0
_stopped_at = 0.0


def process_name() -> str:
    """The machine and the process id, as operators see them: `web-1/4711`."""
    return f"{socket.gethostname()}/{os.getpid()}"


def ensure_not_forked() -> None:
    """Raises in a process that has inherited the threads' state and the sockets of gRPC."""
    if set(_users.values()) - {os.getpid()}:
        raise Refused(
            "this process was forked while its parent was connected to a coordinator, and gRPC does not work then. "
            "Call pactum.connect only after the fork: with gunicorn in post_fork and not at import, or without "
            "--preload; with multiprocessing, use the start method spawn"
        )


def use_grpc(user: object) -> None:
    """Call this before a channel is opened."""
    ensure_not_forked()
    _users[user] = os.getpid()


def leave_grpc(user: object) -> None:
    """Call this when all its channels are closed."""
    global _stopped_at
    if _users.get(user) == os.getpid():
        del _users[user]
        _stopped_at = time.monotonic() + STOP_WAIT


def _grpc_has_threads() -> bool:
    """Only Linux tells. Elsewhere it is assumed."""
    threads: list[str] = []
    names = []
    with contextlib.suppress(OSError):
        threads = os.listdir("/proc/self/task")
    for thread in threads:
        with contextlib.suppress(OSError):  # It has ended.
            names.append(Path("/proc/self/task", thread, "comm").read_bytes())
    return not threads or any(name.startswith((b"grpc", b"event_engine", b"lifeguard")) for name in names)


def wait_until_grpc_has_stopped() -> None:
    """Call this before a fork. A child would wait for ever for the locks that gRPC holds while it stops."""
    while not _users and time.monotonic() < _stopped_at and _grpc_has_threads():
        time.sleep(0.005)


def ensure_real_threads() -> None:
    """A participant waits for its stream in a thread. In a green thread that stops all others."""
    gevent, eventlet = sys.modules.get("gevent.monkey"), sys.modules.get("eventlet.patcher")
    if (gevent and gevent.is_module_patched("threading")) or (eventlet and eventlet.is_monkey_patched("thread")):
        raise Refused(
            "databases cannot take part in a process whose threads gevent or eventlet has replaced, because gRPC would "
            "block it. With gunicorn, use the worker class gthread or sync, or an ASGI worker"
        )

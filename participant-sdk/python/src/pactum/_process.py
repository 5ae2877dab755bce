"""The kinds of process in which gRPC does not work. It would hang, or lose answers."""

from __future__ import annotations

import os
import sys

from .errors import Refused

#: The connections to coordinators that use gRPC, each with its process.
_users: dict[object, int] = {}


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
    if _users.get(user) == os.getpid():
        del _users[user]


def ensure_real_threads() -> None:
    """A participant waits for its stream in a thread. In a green thread that stops all others."""
    gevent, eventlet = sys.modules.get("gevent.monkey"), sys.modules.get("eventlet.patcher")
    if (gevent and gevent.is_module_patched("threading")) or (eventlet and eventlet.is_monkey_patched("thread")):
        raise Refused(
            "databases cannot take part in a process whose threads gevent or eventlet has replaced, because gRPC would "
            "block it. With gunicorn, use the worker class gthread or sync, or an ASGI worker"
        )

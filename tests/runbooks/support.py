"""Waiting, ports and the environment."""

import importlib
import os
import shutil
import socket
import tempfile
import time
import unittest
from collections.abc import Callable, Iterator
from typing import TypeVar, cast

import psycopg

# From tests/peers. They have no types.
postgres, processes = importlib.import_module("postgres"), importlib.import_module("processes")

T = TypeVar("T")

#: Seconds for anything that must happen. A busy machine is slow.
LIMIT = int(os.environ.get("RUNBOOKS_LIMIT", "60"))

# These could name other servers, also for the libpq in this process.
for _name in list(os.environ):
    if _name.startswith("PG") or _name.lower().endswith("_proxy"):
        del os.environ[_name]

# The servers have thousands of files, and no test cuts the power. A container's /dev/shm may be too small.
if os.access("/dev/shm", os.W_OK) and shutil.disk_usage("/dev/shm").free > 2**31:
    tempfile.tempdir = "/dev/shm"

IS_FULL = os.environ.get("PACTUM_SCALE") == "full"

#: Marks a test whose rule another test has too.
repetition = unittest.skipUnless(IS_FULL, "tests/full repetitions")

ENVIRONMENT = {"PATH": os.environ["PATH"], "LC_ALL": "C"}


def until(what: str, look: Callable[[], T], is_right: Callable[[T], object] = bool) -> T:
    """Waits until `look` returns something that is right. The failure shows what it returned last."""
    deadline, pause = time.monotonic() + LIMIT, 0.02
    while not is_right(found := look()):
        assert time.monotonic() < deadline, f"waited {LIMIT} s in vain until {what}; found: {found}"
        time.sleep(pause)
        pause = min(1.5 * pause, 0.5)
    return found


def retried(what: str, act: Callable[[], T]) -> T:
    """Repeats it after each error of a database, as a client does in a failover."""

    def attempt() -> T | psycopg.Error:
        try:
            return act()
        except psycopg.Error as error:
            return error

    return cast(T, until(what, attempt, lambda found: not isinstance(found, psycopg.Error)))


def for_seconds(seconds: float) -> Iterator[None]:
    """A loop that watches for what must not happen. On a slow machine it sees less, but does not fail."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        time.sleep(0.25)
        yield


def reserve_port() -> int:
    """A port that stays bound, so that no other program gets it while its server is down."""
    holder: socket.socket = processes.cleanup.enter_context(socket.socket())
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    return int(holder.getsockname()[1])

"""Hands out folders and ports, and releases them when the program ends: normally, with an error, or after a signal."""

import atexit
import contextlib
import os
import pwd
import secrets
import shutil
import signal
import socket
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .waiting import Failure

#: The stack of clean-up actions, which run in reverse order when the program ends. To run them earlier, use
#: `with cleanup:`, which runs them at the end of the block.
cleanup = contextlib.ExitStack()

_received: int | None = None
_may_interrupt = True


@contextlib.contextmanager
def uninterrupted() -> Iterator[None]:
    """Delays signals while a `with` block creates a process or a folder and registers it with `cleanup`.

    A signal between those two steps would leave the process or folder behind.

    The first call also installs handlers that turn SIGINT, SIGTERM and SIGHUP into `SystemExit`, so that `cleanup`
    runs. They are not installed on import, because some services under test import this package too.
    """
    global _may_interrupt
    if threading.current_thread() is threading.main_thread():
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, _on_signal)

    _may_interrupt = False
    try:
        yield
    finally:
        _may_interrupt = True
    if _received:
        raise SystemExit(128 + _received)


def _on_signal(number: int, _frame: object) -> None:
    global _received
    is_first, _received = _received is None, _received or number
    if is_first and _may_interrupt:
        raise SystemExit(128 + number)


@atexit.register
def _clean_up() -> None:
    global _may_interrupt
    _may_interrupt = False
    cleanup.close()


def server_account() -> dict[str, Any]:
    """Returns the options with which `start` and `run` use an ordinary account. PostgreSQL refuses to run as root."""
    if os.geteuid() != 0:
        return {}

    for name in ("postgres", "nobody"):
        with contextlib.suppress(KeyError):
            entry = pwd.getpwnam(name)
            return {"user": entry.pw_uid, "group": entry.pw_gid}
    raise Failure("PostgreSQL does not run as root, and there is no user `postgres` or `nobody`. Use another account.")


def give_to_server(path: Path) -> Path:
    """Changes the owner of a file or folder to the user that runs the test servers (see `server_account`)."""
    os.chown(path, server_account().get("user", -1), server_account().get("group", -1))
    return path


def temporary_directory(in_memory: bool = False) -> Path:
    """Makes a temporary folder that the user who runs the test servers can enter. It is removed at the end."""
    places = [Path(tempfile.gettempdir()), Path("/tmp"), Path("/var/tmp")]
    # Use /dev/shm only if it has more than 2 GiB free, because in a container it may be too small.
    if in_memory and os.access("/dev/shm", os.W_OK) and shutil.disk_usage("/dev/shm").free > 2**31:
        places.insert(0, Path("/dev/shm"))

    # As root, choose a folder that every user can enter, because servers run as another user. TMPDIR may be in root's
    # home, which is closed to others.
    parent = next(place for place in places if os.geteuid() != 0 or is_public(place.resolve()))
    with uninterrupted():
        directory = Path(tempfile.mkdtemp(prefix="pactum-test-", dir=parent))
        cleanup.callback(shutil.rmtree, directory, ignore_errors=True)
    directory.chmod(0o711)
    return directory


def is_public(directory: Path) -> bool:
    """Whether every user can enter the folder."""
    return all(part.stat().st_mode & 1 for part in (directory, *directory.parents))


def free_port() -> int:
    """Returns a free TCP port of 127.0.0.1, and reserves it so that no other test takes it while its server is down.

    The reservation is a UDP socket with the same port number. The tests in Rust reserve their ports in the same way,
    and coordinator/tools/sandbox/process/src/port.rs explains the method.
    """
    for _ in range(10_000):
        address = "127.0.0.1", 15_000 + secrets.randbelow(15_000)
        with contextlib.suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as reservation:
            reservation.bind(address)
            socket.create_server(address).close()
            cleanup.enter_context(reservation.dup())
            return address[1]
    raise Failure("no port is free")

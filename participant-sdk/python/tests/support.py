"""Real coordinators, databases and services for the tests.

`cargo test -p pactum-tests --test system python_sdk` starts PostgreSQL, and sets the variables that are read here.
"""

from __future__ import annotations

import atexit
import contextlib
import functools
import itertools
import os
import random
import signal
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import psycopg
from psycopg.conninfo import make_conninfo

import pactum

#: A program with the roles `coordinator` and `bank`, a participant that uses the Rust SDK.
ROLE = os.environ["PACTUM_TEST_ROLE"]
#: A database of a superuser, beside which databases are created.
POSTGRES = os.environ["PACTUM_TEST_POSTGRES"]
#: The ports of a standby of that server, and of two PgBouncers before it.
STANDBY, SESSION_POOLER, TRANSACTION_POOLER = map(int, os.environ["PACTUM_TEST_PORTS"].split())

SERVICE = str(Path(__file__).with_name("service.py"))

#: The longest wait. Long, because the machine may be busy.
PATIENCE = 60

#: Whether tests make all their repetitions, as in tests/full.
IS_FULL = os.environ.get("PACTUM_SCALE") == "full"

SCHEMA = """
create table accounts (id text primary key, balance bigint not null check (balance >= 0));
create table ledger (key text not null, account text not null, amount bigint not null);
create table odd (number int unique deferrable initially deferred);
insert into accounts values ('0', 1000);
insert into odd values (1);
"""

_numbers = itertools.count()
_reservations: list[socket.socket] = []


class Process:
    """A child process that says `ready ADDRESS`."""

    def __init__(self, *command: str) -> None:
        self._start(command)

    def _start(self, command: tuple[str, ...]) -> None:
        self._child = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self._child.stdout is not None
        line = self._child.stdout.readline()
        assert line.startswith("ready "), f"{command}: {line!r}"
        self.address = line.split()[1]

    def restart(self, *command: str) -> None:
        """Waits until the process has killed itself, and starts another one."""
        self._child.wait(PATIENCE)
        self.kill()
        self._start(command)

    def kill(self) -> None:
        """Kills it, if it runs."""
        self._child.kill()
        self._child.wait()
        for pipe in (self._child.stdin, self._child.stdout):
            if pipe is not None:
                pipe.close()

    def close_input(self) -> None:
        assert self._child.stdin is not None
        self._child.stdin.close()

    def terminate(self) -> None:
        """Sends SIGTERM."""
        self._child.terminate()

    def wait(self) -> int:
        """Waits for its end, and returns its exit code."""
        return self._child.wait(PATIENCE)

    def freeze(self) -> None:
        """Its connections stay open, and it answers no more."""
        self._child.send_signal(signal.SIGSTOP)
        os.waitpid(self._child.pid, os.WUNTRACED)  # Its threads may go on for a moment after the signal.

    def __enter__(self) -> Process:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()


def free_address() -> str:
    """An address that is reserved until this process ends. coordinator/sandbox/process/src/port.rs explains how."""
    ports = range(15_000, 30_000)
    for port in random.sample(ports, len(ports)):
        with socket.socket(type=socket.SOCK_DGRAM) as reservation, socket.socket() as probe:
            try:
                reservation.bind(("127.0.0.1", port))
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
            _reservations.append(reservation.dup())
            return f"127.0.0.1:{port}"
    raise OSError("no port is free")


class Coordinator:
    """A coordinator that can be killed and started again."""

    def __init__(self, folder: Path) -> None:
        address = free_address()
        self.url = f"http://{address}"
        self._command = [ROLE, "coordinator", "--listen", address, "--log", f"sqlite:{folder / 'log.db'}"]
        self._process = Process(*self._command)

    def kill_at(self, step: str) -> None:
        """Starts it again, so that it kills itself at a step."""
        self.stop()
        self._process = Process(*self._command, "--kill-at", step)

    def restart(self) -> None:
        """Waits until it has killed itself, and starts it again."""
        self._process.restart(*self._command)

    def stop(self) -> None:
        self._process.kill()


class Relay:
    """An address that can begin to lead to another server, and whose connections can go silent."""

    def __init__(self, port: int) -> None:
        #: Where new connections go.
        self.target = port
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        self._sockets: list[socket.socket] = []
        self._silent: set[socket.socket] = set()
        self._copiers: list[threading.Thread] = []
        self._acceptor = threading.Thread(target=self._accept, daemon=True)
        self._acceptor.start()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                ends = self._listener.accept()[0], socket.create_connection(("127.0.0.1", self.target))
                self._sockets += ends
                for source, sink in (ends, ends[::-1]):
                    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    self._copiers.append(threading.Thread(target=self._copy, args=[source, sink], daemon=True))
                    self._copiers[-1].start()

    def _copy(self, source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                if source not in self._silent:
                    sink.sendall(data)
            sink.shutdown(socket.SHUT_RDWR)

    def silence(self) -> None:
        """Drops what is sent on the connections that are open now."""
        self._silent.update(self._sockets)

    def cut(self) -> None:
        """Ends the connections that are open now."""
        for end in list(self._sockets):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def __enter__(self) -> Relay:
        return self

    def __exit__(self, *_: object) -> None:
        # A connection that is just being accepted must be cut too, or its client would wait for ever.
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
            self._acceptor.join()
        self.cut()
        for copier in self._copiers:
            copier.join()
        for end in [self._listener, *self._sockets]:
            end.close()


@functools.cache
def _session(url: str) -> psycopg.Connection[Any]:
    """A connection for the statements that every test needs. A new one costs ten times as much as they do."""
    connection = psycopg.connect(url, autocommit=True, prepare_threshold=None)
    atexit.register(connection.close)
    return connection


class Database:
    """A database with accounts."""

    def __init__(self, what: str) -> None:
        name = f"py_{what}_{os.getpid()}_{next(_numbers)}"
        with psycopg.connect(POSTGRES, autocommit=True) as connection:
            connection.execute(f"create database {name}".encode())
        self.url = urlsplit(POSTGRES)._replace(path=f"/{name}").geturl()
        self.run(SCHEMA)
        self.port = urlsplit(POSTGRES).port or 5432

    def at(self, port: int) -> str:
        """Its address through another port."""
        return make_conninfo(self.url, port=port)

    def clear(self) -> Database:
        """Removes what earlier tests left."""
        for name in self.prepared():
            self.run(f"rollback prepared '{name}'")
        _session(self.url).execute("begin; truncate ledger; update accounts set balance = 1000; commit")
        return self

    def run(self, query: str) -> list[tuple[Any, ...]]:
        with psycopg.connect(self.url, autocommit=True) as connection:
            cursor = connection.execute(query.encode())
            return cursor.fetchall() if cursor.description else []

    def keys(self) -> list[str]:
        """The keys of the work that is committed."""
        return [row[0] for row in _session(self.url).execute("select key from ledger order by key")]

    def prepared(self) -> list[str]:
        query = b"select gid from pg_prepared_xacts where database = current_database()"
        return [row[0] for row in _session(self.url).execute(query)]


@contextlib.contextmanager
def copy_of_the_server(database: Database, *options: str, kind: str = "backup") -> Iterator[int]:
    """Starts a server on a backup, and yields its port. The other kinds are `standby`, and `empty` for a new system."""
    ((programs,),) = database.run("select setting from pg_config where name = 'BINDIR'")
    ((original,),) = database.run("show data_directory")
    ((login,),) = database.run("select current_user")
    # PostgreSQL refuses to run as root.
    user = os.stat(original).st_uid if os.geteuid() == 0 else None
    # That user can enter the folder in which the original lies, and it may be in memory.
    with tempfile.TemporaryDirectory(dir=Path(original).parent) as folder:
        if user is not None:
            os.chown(folder, user, -1)
        backup = [f"{programs}/pg_basebackup", "--checkpoint=fast", "--no-sync", "-D", folder, "-d", database.url]
        make = {
            "backup": backup,
            "standby": [*backup, "--write-recovery-conf"],
            "empty": [f"{programs}/initdb", "--no-sync", "--auth=trust", "-EUTF8", "-D", folder, "-U", login],
        }
        subprocess.run(make[kind], user=user, cwd="/", check=True)
        port = int(free_address().split(":")[1])

        def answers() -> bool:
            url = make_conninfo(database.at(port), dbname="postgres")
            with contextlib.suppress(psycopg.OperationalError), psycopg.connect(url) as connection:
                return connection.execute("select pg_is_in_recovery()").fetchone() == (kind == "standby",)
            return False

        command = [f"{programs}/postgres", "-D", folder, "-p", str(port), *options]
        with subprocess.Popen(command, user=user, cwd="/") as server:
            try:
                eventually(answers)
                yield port
            finally:
                server.send_signal(signal.SIGQUIT)


def add(connection: psycopg.Connection[Any], key: str, amount: int = 1) -> None:
    """Work that leaves a trace each time that it is done."""
    connection.execute("update accounts set balance = balance + %s", [amount])
    connection.execute("insert into ledger values (%s, '0', %s)", [key, amount])


def unguarded(connection: psycopg.Connection[Any], query: str) -> None:
    """Runs a statement that the guard does not see."""
    connection.pgconn.exec_(query.encode())


@contextlib.contextmanager
def call(tx: pactum.Context, *, answered: bool = True) -> Iterator[pactum.Context]:
    """The context of a service that is called in this transaction."""
    called = pactum.Context.parse(tx.header())
    yield called
    if answered:
        record(tx, called.response_headers())


def record(tx: pactum.Context, headers: list[tuple[str, str]]) -> None:
    enlisted = [value for name, value in headers if name == "pactum-enlisted"]
    tx.record(enlisted, [value for name, value in headers if name == "pactum-aborted"])


def eventually(holds: Callable[[], bool]) -> None:
    until = time.monotonic() + PATIENCE
    while not holds():
        assert time.monotonic() < until, "it did not happen"
        time.sleep(0.05)


def agree(one: Database, other: Database, keys: list[str]) -> None:
    """Checks that both have exactly this work, once all branches have ended."""
    eventually(lambda: not one.prepared() and not other.prepared())
    assert one.keys() == other.keys() == keys

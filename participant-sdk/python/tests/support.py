"""Real coordinators, databases and services for the tests.

`cargo test -p pactum-tests --test system python_sdk` starts PostgreSQL, and sets the variables that are read here.
"""

import contextlib
import functools
import itertools
import os
import shutil
import sys
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import grpc
import kit
import psycopg
from kit.sql import Session
from psycopg.conninfo import make_conninfo
from psycopg_pool import ConnectionPool

import pactum

#: A program with the roles `coordinator` and `bank`, a participant that uses the Rust SDK.
ROLE = os.environ["PACTUM_TEST_ROLE"]
#: A superuser's URL. The tests create their databases on that server.
POSTGRES = os.environ["PACTUM_TEST_POSTGRES"]
#: The ports of a standby of that server, and of two PgBouncers in front of it.
STANDBY, SESSION_POOLER, TRANSACTION_POOLER = map(int, os.environ["PACTUM_TEST_PORTS"].split())

SERVICE = str(Path(__file__).with_name("service.py"))

PATIENCE = kit.LIMIT

SCHEMA = """
create table accounts (id text primary key, balance bigint not null check (balance >= 0));
create table ledger (key text not null, account text not null, amount bigint not null);
create table odd (number int unique deferrable initially deferred);
insert into accounts values ('0', 1000);
insert into odd values (1);
"""

_numbers = itertools.count()

#: Returns the shared session for a URL. A `Database` does not keep its session, because some tests change its URL.
_session = functools.cache(Session)


class Process(kit.Process):
    """A running child process, whose first line is `ready ADDRESS`. The arguments in `trap` make it kill itself."""

    def __init__(self, *command: str, trap: Sequence[str] = ()) -> None:
        super().__init__(command, talks=True, env=os.environ)
        self.start(*trap)

    def wait_started(self) -> None:
        word, self.address = self.hear().split()
        assert word == "ready", self.command

    def restart(self, *trap: str) -> None:
        """Waits until the process has ended, and starts it again. The previous trap no longer applies."""
        self.wait()
        self.spawn(*trap)
        self.wait_started()

    def terminate(self) -> None:
        self.process.terminate()


def free_address() -> str:
    return f"127.0.0.1:{kit.free_port()}"


def start_service(kind: str, coordinator: Coordinator, name: str, database: Database, *trap: str) -> Process:
    """Starts service.py, whose docstring explains `kind` and `trap`. `name` is the resource name of its database."""
    return Process(sys.executable, SERVICE, kind, free_address(), coordinator.url, name, database.url, trap=trap)


class Coordinator(Process):
    """A coordinator that can kill itself at a step, and be started again."""

    def __init__(self, folder: Path) -> None:
        super().__init__(ROLE, "coordinator", "--listen", free_address(), "--log", f"sqlite:{folder / 'log.db'}")
        self.url = f"http://{self.address}"

    def kill_at(self, step: str) -> None:
        """Starts the coordinator again, so that it kills itself at this step."""
        self.kill()
        self.restart("--kill-at", step)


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
        """Returns this database's address with another port, such as that of a proxy."""
        return make_conninfo(self.url, port=port)

    def clear(self) -> Database:
        """Removes what earlier tests left."""
        for name in self.prepared():
            self.run(f"rollback prepared '{name}'")
        _session(self.url).sql("begin; truncate ledger; update accounts set balance = 1000; commit")
        return self

    def run(self, query: str) -> list[tuple[Any, ...]]:
        with psycopg.connect(self.url, autocommit=True) as connection:
            cursor = connection.execute(query.encode())
            return cursor.fetchall() if cursor.description else []

    def keys(self) -> list[str]:
        """The keys of the work that is committed."""
        return _session(self.url).sql("select key from ledger order by key")

    def prepared(self) -> list[str]:
        return _session(self.url).prepared()


@contextlib.contextmanager
def copy_of_the_server(database: Database, *options: str, is_standby: bool = False) -> Iterator[int]:
    """Starts a server on a base backup of a database's server, with these options of `postgres`. Yields its port."""
    server = kit.Postgres()
    server.copy_from(database.url, *["--write-recovery-conf"] * is_standby)
    with server.start(*options):
        yield server.port
    shutil.rmtree(server.data)


def add(connection: psycopg.Connection[Any], key: str, amount: int = 1) -> None:
    """Changes the balance, and adds a row with this key to the ledger. Work that runs twice leaves two rows."""
    connection.execute("update accounts set balance = balance + %s", [amount])
    connection.execute("insert into ledger values (%s, '0', %s)", [key, amount])


def write(database: pactum.Postgres, key: str, context: pactum.Context | None = None) -> None:
    """Runs `add` in a block of its own, in the given transaction or in the current one."""
    with database.begin(context) as connection:
        add(connection, key)


async def write_async(database: pactum.Postgres, key: str, context: pactum.Context | None = None) -> None:
    """Like `write`, but leaves the balance alone, so that it takes no lock."""
    async with database.begin(context) as connection:
        await connection.execute("insert into ledger values (%s, '0', 0)", [key])


def commit(database: pactum.Postgres, key: str, **options: Any) -> None:
    """Runs `write` in a transaction of its own."""
    with pactum.transaction(**options):
        write(database, key)


@contextlib.contextmanager
def connected(coordinator: Coordinator, url: Any, name: str = "orders", **options: Any) -> Iterator[pactum.Postgres]:
    """Connects this process to the coordinator, with one database. The options are those of `pactum.Postgres`."""
    database = pactum.Postgres(name, url, **options)
    with pactum.connect(coordinator.url, databases=[database]):
        yield database


@contextlib.contextmanager
def pooled(coordinator: Coordinator, own: str, of_pool: str, size: int = 1) -> Iterator[pactum.Postgres]:
    """Like `connected`, with a pool for the branches. The SDK's own connections use the URL `own`."""
    with ConnectionPool(of_pool, min_size=size, max_size=size, open=True) as pool:
        pool.wait(PATIENCE)
        with connected(coordinator, own, pool=pool) as database:
            yield database


@contextlib.contextmanager
def grpc_server(service: grpc.GenericRpcHandler) -> Iterator[str]:
    """Yields the URL of a server that stands in for a coordinator."""
    with ThreadPoolExecutor(2) as threads:
        server = grpc.server(threads, [service])
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        try:
            yield f"http://127.0.0.1:{port}"
        finally:
            server.stop(None).wait()


@contextlib.contextmanager
def call(tx: pactum.Context, *, answered: bool = True) -> Iterator[pactum.Context]:
    """Plays a call to a service, and yields the service's context. Without `answered`, the response is lost."""
    called = pactum.Context.parse(tx.header())
    yield called
    if answered:
        record(tx, called.response_headers())


def record(tx: pactum.Context, headers: list[tuple[str, str]]) -> None:
    enlisted = [value for name, value in headers if name == "pactum-enlisted"]
    tx.record(enlisted, [value for name, value in headers if name == "pactum-aborted"])


def eventually(holds: Callable[[], bool]) -> None:
    kit.until("the condition holds", holds, pause_max=0.05)


def agree(one: Database, other: Database, keys: list[str]) -> None:
    """Waits until all branches have ended, and checks that the ledgers of both databases have exactly these keys."""
    eventually(lambda: not one.prepared() and not other.prepared())
    assert one.keys() == other.keys() == keys

"""Gateways with TLS behind one address, and the programs of tests/frameworks as their clients."""

import json
import select
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from itertools import count
from pathlib import Path
from typing import Any

import psycopg
from gateway_stage import ENVIRONMENT, postgres, processes, start_server

DATABASES = ("orders", "stock")

PROGRAMS = {
    "sqlalchemy": [sys.executable, "-B", "scenarios.py"],
    "spring": [
        *("java", "-XX:TieredStopAtLevel=1", "-Dcom.zaxxer.hikari.aliveBypassWindowMs=-1", "-cp", "target/buy.jar"),
        *("-Dloader.main=shop.Scenarios", "org.springframework.boot.loader.launch.PropertiesLauncher"),
    ],
    "gorm": ["./scenarios"],
    "knex": ["node", "scenarios.js"],
    "rails": ["ruby", "scenarios.rb"],
    "laravel": ["php", "scenarios.php"],
}


def url(port: int, database: str) -> str:
    return f"postgres://me:secret@127.0.0.1:{port}/{database}"


def value(connection: psycopg.Connection[Any], query: str, *values: str) -> Any:
    return connection.execute(query, values).fetchall()[0][0]


class Balancer:
    """Leads each connection to the next port that accepts it."""

    def __init__(self) -> None:
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self.listener.getsockname()[1]
        self.targets: list[int] = []
        self.clients: dict[socket.socket, int] = {}
        threading.Thread(target=self.accept, daemon=True).start()

    def switch(self, *targets: int) -> None:
        """Also cuts all connections."""
        self.targets = list(targets)
        for client in list(self.clients):
            with suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def accept(self) -> None:
        for turn in count():
            threading.Thread(target=self.forward, args=(self.listener.accept()[0], turn), daemon=True).start()

    def forward(self, client: socket.socket, turn: int) -> None:
        with client, suppress(OSError):
            for port in self.targets[:: 1 if turn % 2 else -1]:
                with suppress(ConnectionRefusedError), socket.create_connection(("127.0.0.1", port)) as server:
                    self.clients[client] = port
                    other = {client: server, server: client}
                    for each in other:
                        each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    while data := (source := select.select(list(other), [], [])[0][0]).recv(65536):
                        other[source].sendall(data)
                    break
        self.clients.pop(client, None)


class Stage:
    def __init__(self, command: str) -> None:
        self.command, self.folder = command, postgres.temporary_directory()
        self.server = start_server(self.folder / "server", max_connections=200)
        self.server.sql("CREATE ROLE me LOGIN PASSWORD 'secret'")
        self.server.sql(*(f"CREATE DATABASE {name} OWNER me" for name in DATABASES))
        self.direct = [psycopg.connect(url(self.server.port, name), autocommit=True) for name in DATABASES]
        for connection in self.direct:
            connection.execute("CREATE TABLE notes (id serial PRIMARY KEY, n int UNIQUE DEFERRABLE INITIALLY DEFERRED)")
            connection.execute("ALTER TABLE notes ADD CHECK (n > 0)")
            connection.execute("CREATE TABLE locks AS SELECT 0 AS n")
        request = "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=localhost"
        processes.run([*request.split(), "-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1"], cwd=self.folder)
        self.gateways: dict[int, subprocess.Popen[bytes]] = {}
        self.pair = [self.start_gateway(), self.start_gateway()]
        self.impatient = self.start_gateway("--set=timeout_default=2s")
        self.balancer = Balancer()

    def start_gateway(self, *options: str) -> int:
        arguments = [self.command, "gateway", "-o", "json", f"--log={url(self.server.port, 'orders')}", *options]
        arguments += [f"--listen-{name}={self.folder}/{name}.pem" for name in ("cert", "key")]
        arguments += [f"--{name}=127.0.0.1:0" for name in ("listen", "monitor-listen", "admin-listen")]
        arguments += [f"--database={name}={url(self.server.port, name)}" for name in DATABASES]
        gateway = processes.start(arguments, env=ENVIRONMENT, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
        addresses = gateway.stdout.readline() or sys.exit("The gateway has not started.")
        port = int(json.loads(addresses)["clients"].rpartition(":")[2])
        self.gateways[port] = gateway
        return port

    def connect(self, database: str, gateway: int = 0) -> psycopg.Connection[Any]:
        """Connects as another service."""
        return psycopg.connect(url(self.pair[gateway], database))

    def take_rows(self) -> list[list[int]]:
        """Returns and deletes the rows of each database, once all branches have ended."""
        prepared = "SELECT count(*) FROM pg_prepared_xacts"
        processes.wait_until(lambda: not value(self.direct[0], prepared), "a branch stays prepared")
        return [sorted(n for (n,) in each.execute("DELETE FROM notes RETURNING n") if n) for each in self.direct]


class Refused(Exception):
    """The program has answered with an error."""


class Program:
    """A scenario program. Its errors become exceptions here, and leave its blocks as they leave these."""

    def __init__(self, stage: Stage, folder: Path) -> None:
        self.stage, self.name, self.answer = stage, folder.name, ""
        self.needs_join = self.name in ("spring", "gorm")
        stage.balancer.switch(*stage.pair)
        environment = {**ENVIRONMENT, "GATEWAY_PORT": str(stage.balancer.port), "PGSSLMODE": "require"}
        environment["NODE_EXTRA_CA_CERTS"] = str(stage.folder / "cert.pem")
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        self.process = processes.start(PROGRAMS[self.name], cwd=folder, env=environment, **pipes)
        self.read()

    def read(self) -> str:
        assert select.select([self.process.stdout], [], [], 120)[0], "the program does not answer"
        status, _, self.answer = self.process.stdout.readline().decode().strip().partition(" ")
        if status == "error":
            raise Refused(self.answer)
        assert status == "ok", f"the program has failed: {status} {self.answer}"
        return str(self.answer)

    def __call__(self, command: str) -> str:
        self.process.stdin.write(f"{command}\n".encode())
        return self.read()

    @contextmanager
    def block(self, command: str, end: str = "end") -> Iterator[None]:
        self(command)
        try:
            yield
        except Refused:
            self("reraise")
            raise AssertionError(f"{command} has swallowed an error") from None
        self(end)

    @contextmanager
    def both(self, command: str = "atomic", end: str = "end") -> Iterator[None]:
        """The helper, with both databases."""
        with self.block(command, "end" if self.needs_join else end):
            with self.block("join", end) if self.needs_join else nullcontext():
                yield

    def inner(self, database: str, end: str = "end") -> AbstractContextManager[None]:
        """The framework's usual inner transaction."""
        return self.block(f"{'transaction' if self.name == 'spring' else 'savepoint'} {database}", end)

    def write(self, n: int) -> None:
        for database in DATABASES:
            self(f"write {database} {n}")

    def expect(self, orders: list[int], stock: list[int]) -> None:
        rows = self.stage.take_rows()
        assert rows == [orders, stock], f"expected the rows {[orders, stock]}, found {rows}"

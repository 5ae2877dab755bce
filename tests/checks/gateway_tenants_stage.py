"""A server with 100 connections, a database and a login for each tenant, and Pactum's processes around it."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

import psycopg
from gateway_stage import ENVIRONMENT, postgres, processes, start_server

Connection = psycopg.Connection[tuple[Any, ...]]

PASSWORD = "secret"


def until(what: str, is_true: Callable[[], object]) -> float:
    """Returns the seconds that it took. A server that cannot be reached is asked again."""
    began = time.monotonic()
    while time.monotonic() < began + 180:
        with contextlib.suppress(psycopg.OperationalError, OSError):
            if is_true():
                return time.monotonic() - began
        time.sleep(0.2)
    sys.exit(f"This has not happened: {what}")


def value(connection: Connection, query: str, *values: object) -> Any:
    return connection.execute(query.encode(), values or None).fetchall()[0][0]


def url(name: str, *ports: int) -> str:
    hosts = ",".join(f"127.0.0.1:{port}" for port in ports)
    return f"postgres://{name}:{PASSWORD}@{hosts}/{name}"


def answers(port: int) -> bool:
    with psycopg.connect(postgres.url(port)):
        return True


class Process:
    """A gateway or a coordinator that has started."""

    def __init__(self, log: Path, *command: str) -> None:
        began = time.monotonic()
        arguments = [*command, "-o", "json", "--admin-listen=127.0.0.1:0"]
        with log.open("a") as errors:
            self.child = processes.start(arguments, env=ENVIRONMENT, stdout=subprocess.PIPE, stderr=errors)
        self.addresses = json.loads(self.child.stdout.readline() or sys.exit(f"It has not started: see {log}"))
        self.start_seconds = time.monotonic() - began

    def connect(self, name: str) -> Connection:
        return psycopg.connect(url(name, int(self.addresses["clients"].rpartition(":")[2])))

    def serves_all(self) -> bool:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(self.addresses["monitor"] + "/health/ready") as answer:
            return bool(answer.read() == b"ready\n")

    def mebibytes(self) -> int:
        return int(processes.run(["ps", "-o", "rss=", "-p", str(self.child.pid)])) // 1024

    def kill(self) -> None:
        processes.stop(self.child)


class Stage:
    def __init__(self, command: str, target: Path) -> None:
        self.command = command
        self.log = target / "tenants.log"
        self.log.write_text("")
        self.directory: Path = postgres.temporary_directory()
        self.server_log = self.directory / "server/log"
        self.server = start_server(self.directory / "server", log_line_prefix="%u ", autovacuum="off")
        self.port: int = self.server.port
        self.names: list[str] = []
        self.server.sql("\\c template1", "CREATE TABLE items (id int); GRANT ALL ON items TO PUBLIC")
        self.create(["log"])

    def create(self, names: list[str]) -> None:
        with psycopg.connect(self.server.url, autocommit=True) as admin:
            for name in names:
                admin.execute(f"CREATE ROLE {name} LOGIN PASSWORD '{postgres.scram_secret(PASSWORD)}'".encode())
                admin.execute(f"CREATE DATABASE {name} OWNER {name}".encode())
            admin.execute("CHECKPOINT")

    def grow(self, count: int) -> None:
        new = [f"t{number}" for number in range(len(self.names), count)]
        self.create(new)
        self.names += new

    def gateway(self, *options: str, standby: int | None = None) -> Process:
        """Without options, it has a coordinator inside."""
        ports = [self.port, standby] if standby else [self.port]
        file = self.directory / "databases"
        file.write_text("".join(f"{name}={url(name, *ports)}\n" for name in self.names))
        common = [f"--database-file={file}", "--listen=127.0.0.1:0", "--monitor-listen=127.0.0.1:0"]
        gateway = Process(self.log, self.command, "gateway", *common, *(options or [f"--log={url('log', self.port)}"]))
        until("the gateway serves all databases", gateway.serves_all)
        return gateway

    def count(self, rows: str) -> int:
        with psycopg.connect(postgres.url(self.port)) as admin:
            return int(value(admin, f"SELECT count(*) FROM {rows}"))

    def sessions(self) -> int:
        return self.count("pg_stat_activity WHERE usename <> 'postgres'")

    def start_postgres(self, data: Path, port: int) -> None:
        command = [f"{postgres.binaries()}/postgres", "-D", data, "-p", str(port)]
        with self.server_log.open("a") as output:
            processes.start(command, signal.SIGQUIT, stdout=output, stderr=output, cwd="/", **postgres.account())
        until("the server has started", lambda: answers(port))

    def stop_postgres(self) -> None:
        pid_file = self.directory / "server/data/postmaster.pid"
        os.kill(int(pid_file.read_text().split()[0]), signal.SIGINT)
        until("the server has stopped", lambda: not pid_file.exists())

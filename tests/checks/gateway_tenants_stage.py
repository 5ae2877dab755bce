"""A server with 100 connections, a database and a login for each tenant, and Pactum's processes around it."""

import re
import time
from collections.abc import Callable
from pathlib import Path

import psycopg
from kit import PASSWORD, Gateway, Postgres, postgres, run, temporary_directory, until
from kit.sql import Connection, value

#: What a gateway prints at the end of its start, depending on whether all databases have attached by then.
STARTED = re.compile("ready in|serving, but not ready")


def url(name: str, *ports: int) -> str:
    return postgres.url(*ports, database=name, user=name)


def seconds_until(what: str, is_true: Callable[[], object]) -> float:
    """Waits like `until`, also while a server cannot be reached. Returns how long that took."""
    began = time.monotonic()
    until(what, is_true, ignoring=psycopg.OperationalError, pause_max=0.2)
    return time.monotonic() - began


class TenantGateway(Gateway):
    def connect(self, name: str) -> Connection:
        return psycopg.connect(url(name, self.port))

    def serves_all(self) -> bool:
        return self.get("/health/ready")[:2] == (200, "ready\n")

    def wait_started(self) -> None:
        self.start_seconds = seconds_until("the gateway has started", lambda: STARTED.search(self.printed()))
        self.until("the gateway serves all databases", self.serves_all)

    def mebibytes(self) -> int:
        return int(run(["ps", "-o", "rss=", "-p", str(self.process.pid)])) // 1024


class Stage:
    def __init__(self, target: Path) -> None:
        self.log = target / "tenants.log"
        self.log.write_text("")
        self.server = Postgres.on_disk(log_line_prefix="%u ", autovacuum="off")
        self.names: list[str] = []
        self.server.psql("CREATE TABLE items (id int); GRANT ALL ON items TO PUBLIC", database="template1")
        self.create(["log"])

    def create(self, names: list[str]) -> None:
        roles = [f"CREATE ROLE {name} LOGIN PASSWORD '{postgres.scram_secret(PASSWORD)}'" for name in names]
        self.server.psql(*roles, *(f"CREATE DATABASE {name} OWNER {name}" for name in names), "CHECKPOINT")

    def grow(self, count: int) -> None:
        new = [f"t{number}" for number in range(len(self.names), count)]
        self.create(new)
        self.names += new

    def gateway(self, *options: str, standby: Postgres | None = None) -> TenantGateway:
        """Starts a gateway for all tenants. Without options, it has a coordinator inside."""
        ports = [server.port for server in (self.server, standby) if server]
        file = temporary_directory() / "databases"
        file.write_text("".join(f"{name}={url(name, *ports)}\n" for name in self.names))
        options = options or (f"--log={url('log', self.server.port)}",)
        return TenantGateway(self.log).start(f"--database-file={file}", *options)

    def count(self, rows: str) -> int:
        with psycopg.connect(self.server.url) as admin:
            return int(value(admin, f"SELECT count(*) FROM {rows}"))

    def sessions(self) -> int:
        return self.count("pg_stat_activity WHERE usename <> 'postgres'")

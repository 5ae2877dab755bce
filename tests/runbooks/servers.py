"""PostgreSQL servers that can be stopped, copied and promoted."""

import os
import re
import shutil
import signal
import threading
from pathlib import Path
from typing import Any

import psycopg

from .support import LIMIT, postgres, processes, reserve_port, until
from .templates import AS_SERVER, BINARIES, PASSWORD, copy_or_make

Connection = psycopg.Connection[tuple[Any, ...]]


def connect(port: int, database: str = "postgres", user: str = "postgres") -> Connection:
    address = f"postgres://{user}:{PASSWORD}@127.0.0.1:{port}/{database}"
    return psycopg.connect(address, autocommit=True, connect_timeout=LIMIT, gssencmode="disable", sslmode="disable")


def value(connection: Connection, statement: str, *arguments: object) -> Any:
    return connection.execute(statement, arguments or None).fetchall()[0][0]


def url(*servers: "Server") -> str:
    """The address for Pactum. Its login is no superuser."""
    return f"postgres://shop:{PASSWORD}@{','.join(f'127.0.0.1:{server.port}' for server in servers)}/postgres"


def _run(program: str, *arguments: object) -> None:
    processes.run([f"{BINARIES}/{program}", *map(str, arguments)], **AS_SERVER)


def _directory() -> Path:
    directory: Path = postgres.temporary_directory()
    os.chown(directory, AS_SERVER.get("user", -1), AS_SERVER.get("group", -1))
    directory.chmod(0o700)
    return directory


class Server:
    def __init__(self) -> None:
        self.home, self.port = _directory(), reserve_port()
        self.data, self.archive = self.home / "data", self.home / "archive"
        # A new session costs ten times as much as a statement. So there is one, which the test's threads share.
        self._session: Connection | None = None
        self._turn = threading.Lock()
        processes.cleanup.callback(self._disconnect)

    @staticmethod
    def empty(name: str) -> "Server":
        """Starts a server. Those with different names have different system identifiers."""
        server = Server()
        copy_or_make(name, server.data)
        return server.start()

    def start(self) -> "Server":
        self._disconnect()
        log = self.home / "log"
        with open(log, "w") as output:
            command = [f"{BINARIES}/postgres", "-D", self.data, "-p", str(self.port)]
            self.process = processes.start(command, signal.SIGQUIT, stdout=output, stderr=output, **AS_SERVER)
        until("PostgreSQL has started", log.read_text, re.compile("is ready to accept").search)
        return self

    def stop(self) -> None:
        processes.stop(self.process, signal.SIGINT)

    def crash(self) -> None:
        processes.stop(self.process, signal.SIGQUIT)

    def sql(self, statement: str) -> list[Any]:
        """Runs it as a superuser, and returns the first column."""
        with self._turn:
            if self._session is None or self._session.closed:
                self._session = connect(self.port)
            self._session.execute("RESET ROLE; RESET ALL", prepare=False)
            cursor = self._session.execute(statement, prepare=False)
            return [row[0] for row in cursor] if cursor.description else []

    def _disconnect(self) -> None:
        with self._turn:
            if self._session is not None:
                self._session.close()

    def configure(self, name: str, setting: str) -> None:
        self.sql(f"ALTER SYSTEM SET {name} = '{setting}'")
        self.sql("SELECT pg_reload_conf()")
        until(f"{name} has changed", lambda: self.sql(f"SHOW {name}") == [setting])

    def rows(self) -> set[int]:
        return set(self.sql("SELECT number FROM sales"))

    def prepared(self) -> list[str]:
        return self.sql("SELECT gid FROM pg_prepared_xacts")

    def lock_out(self) -> None:
        """Pactum cannot reach the server any more, but the test can still read its rows."""
        self.sql("ALTER ROLE shop NOLOGIN")
        end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'shop'"
        until("the sessions have ended", lambda: not self.sql(end))

    def let_in(self) -> None:
        self.sql("ALTER ROLE shop LOGIN")

    def copy(self, *options: str) -> "Server":
        """A backup of the files, as a server with another port that is not started."""
        copy = Server()
        self._client("pg_basebackup", "--checkpoint=fast", "--no-sync", "--no-manifest", "-D", copy.data, *options)
        return copy

    def restore_files(self, backup: "Server") -> None:
        self.crash()
        shutil.rmtree(self.data)
        backup.data.rename(self.data)
        self.start()

    def archive_wal(self) -> None:
        processes.run(["mkdir", self.archive], **AS_SERVER)
        self.sql("ALTER SYSTEM SET archive_mode = on")
        self.sql(
            f"ALTER SYSTEM SET archive_command = 'cp %p {self.home}/part && mv {self.home}/part {self.archive}/%f'"
        )
        self.stop()
        self.start()

    def recover(self, backup: "Server", point: str) -> None:
        """Goes back to a restore point, from a backup of the files and the archive."""
        with open(backup.data / "postgresql.auto.conf", "a") as file:
            print(f"restore_command = 'cp {self.archive}/%f %p'", file=file)
            print(f"recovery_target_name = '{point}'\nrecovery_target_action = 'promote'", file=file)
        processes.run(["touch", backup.data / "recovery.signal"], **AS_SERVER)
        self.restore_files(backup)
        until("the recovery has ended", lambda: self.sql("SELECT NOT pg_is_in_recovery()")[0])

    def clear(self) -> None:
        """Drops the database, and creates it again."""
        self._disconnect()
        with connect(self.port, "template1") as connection:
            connection.execute("DROP DATABASE postgres WITH (FORCE)")
            connection.execute("CREATE DATABASE postgres OWNER shop")

    def tables(self) -> list[str]:
        return self.sql("SELECT relname FROM pg_stat_user_tables")

    def dump(self) -> Path:
        self._client("pg_dump", "--format=custom", "--no-sync", "--file", self.home / "dump")
        return self.home / "dump"

    def restore_dump(self, dump: Path) -> None:
        self.sql("DROP SCHEMA IF EXISTS pactum CASCADE")
        self._client("pg_restore", "--dbname=postgres", "--single-transaction", dump)

    def standby(self, is_synchronous: bool = True) -> "Server":
        standby = self.copy("--write-recovery-conf").start()
        if is_synchronous:
            self.configure("synchronous_standby_names", "*")
        state = "SELECT sync_state FROM pg_stat_replication WHERE state = 'streaming'"
        until("the standby streams", lambda: self.sql(state) == ["sync" if is_synchronous else "async"])
        return standby

    def catch_up_with(self, primary: "Server") -> None:
        [position] = primary.sql("SELECT pg_current_wal_flush_lsn()")
        until("the standby has caught up", lambda: self.sql(f"SELECT pg_last_wal_replay_lsn() >= '{position}'")[0])

    def promote(self) -> None:
        assert self.sql("SELECT pg_promote()") == [True]

    def _client(self, program: str, *arguments: object) -> None:
        _run(program, "--host=127.0.0.1", f"--port={self.port}", "--username=postgres", *arguments)

"""PostgreSQL servers that can be locked, copied, restored and promoted."""

import shutil
from pathlib import Path
from typing import Any

from kit import Postgres, give_to_server, postgres, until
from kit.sql import Connection, Session, open_connection


def connect(port: int, database: str = "postgres", user: str = "postgres") -> Connection:
    return open_connection(postgres.url(port, database=database, user=user))


def url(*servers: Server, database: str = "postgres") -> str:
    """The URL for Pactum. Its login is not a superuser."""
    return postgres.url(*(server.port for server in servers), database=database, user="shop")


class Server(Postgres):
    session: Session

    def wait_started(self) -> None:
        super().wait_started()
        self.session = Session(self.url)

    def sql(self, statement: str) -> list[Any]:
        """Runs a statement as the superuser, and returns the first column."""
        return self.session.sql(statement)

    def configure(self, name: str, setting: str) -> None:
        self.sql(f"ALTER SYSTEM SET {name} = '{setting}'")
        self.sql("SELECT pg_reload_conf()")
        until(f"{name} has changed", lambda: self.sql(f"SHOW {name}") == [setting])

    def rows(self) -> set[int]:
        return set(self.sql("SELECT number FROM sales"))

    def prepared(self) -> list[str]:
        return self.sql("SELECT gid FROM pg_prepared_xacts")

    def lock_out(self) -> None:
        """Ends Pactum's sessions, and refuses its logins. The test can still read the server's rows."""
        self.sql("ALTER ROLE shop NOLOGIN")
        end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'shop'"
        until("the sessions have ended", lambda: not self.sql(end))

    def let_in(self) -> None:
        self.sql("ALTER ROLE shop LOGIN")

    def copy(self, *options: str) -> Server:
        """Makes a base backup. Returns it as a server that has its own port, and has not been started."""
        copy = Server()
        copy.copy_from(self.url, *options)
        return copy

    def restore_files(self, backup: Server) -> None:
        self.crash()
        shutil.rmtree(self.data)
        backup.data.rename(self.data)
        self.start()

    @property
    def archive(self) -> Path:
        return self.home / "archive"

    def archive_wal(self) -> None:
        self.archive.mkdir()
        give_to_server(self.archive)
        part = self.home / "part"
        self.restart(archive_mode="on", archive_command=f"cp %p {part} && mv {part} {self.archive}/%f")

    def recover(self, backup: Server, point: str) -> None:
        """Goes back to a restore point, from a backup of the files and the archive."""
        backup.set(restore_command=f"cp {self.archive}/%f %p")
        backup.set(recovery_target_name=point, recovery_target_action="promote")
        (backup.data / "recovery.signal").touch()
        self.restore_files(backup)
        until("the recovery has ended", lambda: self.sql("SELECT NOT pg_is_in_recovery()")[0])

    def clear(self) -> None:
        """Drops the database, and creates it again."""
        self.session.close()
        with connect(self.port, "template1") as connection:
            connection.execute("DROP DATABASE postgres WITH (FORCE)")
            connection.execute("CREATE DATABASE postgres OWNER shop")

    def tables(self) -> list[str]:
        return self.sql("SELECT relname FROM pg_stat_user_tables")

    def dump(self) -> Path:
        self.tool("pg_dump", "--format=custom", "--no-sync", "--file", self.home / "dump", self.url)
        return self.home / "dump"

    def restore_dump(self, dump: Path) -> None:
        self.sql("DROP SCHEMA IF EXISTS pactum CASCADE")
        self.tool("pg_restore", f"--dbname={self.url}", "--single-transaction", dump)

    def standby(self, is_synchronous: bool = True) -> Server:
        standby = self.copy("--write-recovery-conf").start()
        if is_synchronous:
            self.configure("synchronous_standby_names", "*")
        state = "SELECT sync_state FROM pg_stat_replication WHERE state = 'streaming'"
        until("the standby streams", lambda: self.sql(state) == ["sync" if is_synchronous else "async"])
        return standby

    def catch_up_with(self, primary: Server) -> None:
        [position] = primary.sql("SELECT pg_current_wal_flush_lsn()")
        until("the standby has caught up", lambda: self.sql(f"SELECT pg_last_wal_replay_lsn() >= '{position}'")[0])

    def promote(self) -> None:
        assert self.sql("SELECT pg_promote()") == [True]


def escape(client: Connection) -> None:
    """Commits a branch alone, with a prepared COMMIT whose name the gateway does not recognise in another encoding."""
    client.execute("SET client_encoding = LATIN1")
    client.pgconn.prepare("é".encode("latin1"), b"COMMIT")
    client.execute("SET client_encoding = UTF8")
    client.pgconn.exec_prepared("é".encode(), None)
    client.execute("SELECT 1")

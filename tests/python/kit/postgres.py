"""Temporary PostgreSQL servers. Each has the superuser `postgres`, and an ordinary login `shop`."""

import base64
import contextlib
import fcntl
import functools
import glob
import hashlib
import hmac
import os
import re
import secrets
import shutil
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Self

from .processes import ENVIRONMENT, Command, Process, run
from .resources import free_port, give_to_server, server_account, temporary_directory
from .waiting import Failure, is_empty, until

#: The folders in which Linux packages install PostgreSQL's programs. The Rust code has such a list in
#: coordinator/tools/sandbox/postgres-server/src/binaries.rs.
PLACES = (
    "/usr/lib/postgresql/*/bin",
    "/usr/pgsql-*/bin",
    "/usr/lib64/pgsql/postgresql-*/bin",
    "/usr/libexec/postgresql*",
    "/usr/lib/postgresql*/bin",
    "/usr/local/pgsql/bin",
)

#: The settings of each test server, as in coordinator/tools/sandbox/postgres-server/src/settings.rs. Settings for
#: durability keep their defaults.
#: The write-ahead log has room for all that a benchmark writes, so that no checkpoint starts
#: during a measurement.
SETTINGS = {
    "listen_addresses": "127.0.0.1",
    "unix_socket_directories": "",
    "max_connections": 100,
    "max_prepared_transactions": 100,
    "shared_buffers": "32MB",
    "max_wal_size": "8GB",
    "checkpoint_timeout": "30min",
    "wal_keep_size": "64MB",
    "max_logical_replication_workers": 0,
    "max_parallel_workers": 0,
    "timezone": "UTC",
}


@functools.cache
def binaries() -> Path:
    """Returns the folder of `postgres`, `initdb` and the client programs. PACTUM_POSTGRES_BIN may name it."""
    candidates = os.get_exec_path() + ([run(["pg_config", "--bindir"])] if shutil.which("pg_config") else [])
    for place in PLACES:
        candidates += sorted(glob.glob(place), key=lambda path: [*map(int, re.findall(r"\d+", path))], reverse=True)

    for directory in [chosen] if (chosen := os.environ.get("PACTUM_POSTGRES_BIN")) else candidates:
        if all(Path(directory, program).is_file() for program in ("postgres", "initdb")):
            # Follow symbolic links to the real folder, because a folder in PATH may link to only some of the programs.
            return Path(directory, "postgres").resolve().parent
    raise Failure("PostgreSQL is missing. Install it (Debian: apt-get install postgresql), or set PACTUM_POSTGRES_BIN.")


def scram_secret(password: str) -> str:
    """Returns the SCRAM hash of a password, as PostgreSQL stores it (RFC 5803).

    The hash has 1 iteration instead of 4096, so that logins take little processor time.
    """
    salt = secrets.token_bytes(16)
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, 1)
    client_key, server_key = (hmac.digest(salted, name, "sha256") for name in (b"Client Key", b"Server Key"))
    parts = (base64.b64encode(part).decode() for part in (salt, hashlib.sha256(client_key).digest(), server_key))
    return "SCRAM-SHA-256$1:{}${}:{}".format(*parts)


# A template is a ready data folder that new servers copy, which is faster than `initdb`. TEST_SERVER_TEMPLATES names
# the folder in which test programs share their templates, and the test runner sets it. Without the runner, create such
# a folder for this program and its children. The folder is not registered with `cleanup`, because some suites run
# `cleanup` after each test.
if not os.environ.get("TEST_SERVER_TEMPLATES"):
    _own_templates = tempfile.TemporaryDirectory(prefix="pactum-templates-")
    os.chmod(_own_templates.name, 0o711)
    os.environ["TEST_SERVER_TEMPLATES"] = _own_templates.name


@contextlib.contextmanager
def _locked(name: str) -> Iterator[Path]:
    """Yields the path `name` in the shared folder of server templates.

    During the `with` block, a file lock keeps other processes from creating or reading that path.
    """
    folder = Path(os.environ["TEST_SERVER_TEMPLATES"], "python")
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    with open(folder / f"{name}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield folder / name


with _locked("password") as _file:
    if not _file.exists():
        _file.write_text(secrets.token_hex(16))
    #: The password of the logins `postgres` and `shop`. The server templates contain its hash, so all processes that
    #: share the templates read the password from one file.
    PASSWORD = _file.read_text()


def url(*ports: int, database: str = "postgres", user: str = "postgres", password: str = PASSWORD) -> str:
    """Returns the URL of a database on this machine. With several ports, the URL lists several hosts."""
    return f"postgres://{user}:{password}@{','.join(f'127.0.0.1:{port}' for port in ports)}/{database}"


def psql(address: str, *statements: str, timeout: float | None = None) -> str:
    """Runs each statement in its own transaction. Returns a line for each row, with `|` between the columns."""
    command = [shutil.which("psql", path=binaries()) or "psql", "-XqAt", "--set=ON_ERROR_STOP=1", address]
    return run([*command, *(f"--command={statement}" for statement in statements)], env=ENVIRONMENT, timeout=timeout)


class Postgres(Process):
    """A PostgreSQL server on a free port.

    Create one with `empty` or `on_disk`, because the constructor alone does not create the server's data folder.
    """

    def __init__(self, output: Path | None = None, wrapper: Command = (), in_memory: bool = True) -> None:
        self.home, self.port = give_to_server(temporary_directory(in_memory)), free_port()
        self.data = self.home / "data"
        self.as_server: dict[str, Any] = {**server_account(), "env": ENVIRONMENT, "cwd": "/"}

        # At the end of the test program, SIGQUIT stops the server at once, since its data is no longer needed.
        command = [*wrapper, binaries() / "postgres", "-D", self.data]
        super().__init__(command, output or self.home / "postgres.log", last_signal=signal.SIGQUIT, **self.as_server)

    @classmethod
    def empty(cls, template: str, output: Path | None = None, **settings: object) -> Self:
        """Starts a small server whose files are in memory, by copying the ready data folder with the name `template`.

        That folder is created on first use. Servers from different templates have different PostgreSQL system
        identifiers.
        """
        server = cls(output)
        with _locked("-".join([*binaries().parts[1:], template])) as files:
            if not files.exists():
                server._make_template(files)
        run(["cp", "-a", files, server.data])
        server.set(**settings)
        return server.start()

    @classmethod
    def on_disk(cls, wrapper: Command = (), **settings: object) -> Self:
        """Starts a server on disk with a fresh `initdb`, for benchmarks and for the test suites of other projects.

        `wrapper` is a command that is put in front of the server's command line.
        """
        server = cls(wrapper=wrapper, in_memory=False)
        server._initdb(PASSWORD)
        server.set(**settings)
        return server.start()

    @property
    def url(self) -> str:
        """The URL of the database `postgres`, for the superuser."""
        return url(self.port)

    def set(self, **settings: object) -> None:
        """Appends settings to postgresql.conf. They take effect when the server next starts."""
        with open(self.data / "postgresql.conf", "a") as file:
            file.writelines(f"{name} = '{setting}'\n" for name, setting in settings.items())

    def command_line(self) -> Command:
        return [*super().command_line(), "-p", str(self.port)]

    def wait_started(self) -> None:
        # Check the process id too, because after a crash postmaster.pid still says that the old process is ready.
        is_ready = re.compile(rf"(?ms)\A{self.process.pid}\n.*^ready\s*$").search
        self.until("PostgreSQL has started", (self.data / "postmaster.pid").read_text, is_ready, ignoring=OSError)

    def stop(self, how: int = signal.SIGINT) -> None:
        self.end(how)

    def crash(self) -> None:
        self.end(signal.SIGQUIT)

    def restart(self, **settings: object) -> None:
        self.stop()
        self.set(**settings)
        self.start()

    def psql(self, *statements: str, database: str = "postgres") -> str:
        """Runs statements in a database of this server as the superuser, and returns the output of `psql`."""
        return psql(url(self.port, database=database), *statements)

    def wait_none_prepared(self) -> None:
        until("no branch is prepared", lambda: self.psql("SELECT gid FROM pg_prepared_xacts"), is_empty)

    def tool(self, program: str, *arguments: str | Path, input: str = "") -> None:
        """Runs one of PostgreSQL's programs under the server's account."""
        run([binaries() / program, *arguments], input=input, **self.as_server)

    def copy_from(self, original: str, *options: str) -> None:
        """Fills this server's data folder with a base backup of the server at the URL `original`."""
        self.tool("pg_basebackup", "-cfast", "--no-sync", "--no-manifest", "-D", self.data, "-d", original, *options)

    def _initdb(self, password: str, *options: str) -> None:
        (file := self.home / "password").touch(0o600)
        give_to_server(file).write_text(password)
        usual = "--auth=scram-sha-256", "--encoding=UTF8", "--locale=C", "--no-sync", "--username=postgres"
        self.tool("initdb", *usual, *options, f"--pwfile={file}", self.data)
        self.set(**SETTINGS)

    def _make_template(self, files: Path) -> None:
        self._initdb(secret := scram_secret(PASSWORD), "--wal-segsize=1")
        self.set(shared_buffers="8MB", wal_retrieve_retry_interval="100ms")

        # Drop `template0`, which has a third of the files that each server and each backup would copy.
        statements = f"""CREATE ROLE shop LOGIN PASSWORD '{secret}'
            ALTER DATABASE postgres OWNER TO shop
            ALTER DATABASE template0 IS_TEMPLATE false
            DROP DATABASE template0"""
        self.tool("postgres", "--single", "-D", self.data, "--exit_on_error=on", "postgres", input=statements)

        # Rename the template as the last step, so that a process that is killed here leaves no incomplete template.
        shutil.rmtree(unfinished := Path(f"{files}.unfinished"), ignore_errors=True)
        run(["mv", self.data, unfinished])
        unfinished.rename(files)

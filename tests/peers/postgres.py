"""Temporary PostgreSQL servers, with the settings and accounts of `pactum bench transfer`."""

import base64
import contextlib
import glob
import hashlib
import hmac
import os
import pwd
import re
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import processes
from processes import Failure

ACCOUNTS = 100_000
BALANCE = 1_000_000_000
DECISIONS = "CREATE TABLE hand_written_decisions (gid uuid PRIMARY KEY)"

# Of the superuser `postgres`.
PASSWORD = secrets.token_hex(16)

# Where packages install the server's programs, as in coordinator/sandbox/postgres-server/src/binaries.rs.
PLACES = (
    "/usr/lib/postgresql/*/bin",
    "/usr/pgsql-*/bin",
    "/usr/lib64/pgsql/postgresql-*/bin",
    "/usr/libexec/postgresql*",
    "/usr/lib/postgresql*/bin",
    "/usr/local/pgsql/bin",
)

# As in coordinator/sandbox/postgres-server/src/settings.rs and coordinator/bench/src/harness/place.rs. Settings for durability
# keep their defaults. There is room for all that a run writes, so that no checkpoint starts during a measurement.
SETTINGS = {
    "listen_addresses": "127.0.0.1",
    "unix_socket_directories": "",
    "max_connections": 100,
    "max_prepared_transactions": 100,
    "shared_buffers": "512MB",
    "max_wal_size": "8GB",
    "checkpoint_timeout": "30min",
    "wal_keep_size": "64MB",
    "max_logical_replication_workers": 0,
    "max_parallel_workers": 0,
    "timezone": "UTC",
}


def binaries():
    """Returns the directory of `postgres` and `initdb`, or None."""
    chosen = os.environ.get("PACTUM_POSTGRES_BIN")
    candidates = [chosen] if chosen else os.get_exec_path()
    if not chosen:
        if shutil.which("pg_config"):
            candidates.append(processes.run(["pg_config", "--bindir"]))
        for place in PLACES:
            candidates += sorted(glob.glob(place), key=version, reverse=True)
    for directory in candidates:
        if all(Path(directory, program).is_file() for program in ("postgres", "initdb")):
            return os.path.abspath(directory)
    return None


def psql():
    """Returns the path of `psql`: beside the server's programs, else in PATH. None if it is missing."""
    return shutil.which("psql", path=os.pathsep.join([binaries(), *os.get_exec_path()]))


def version(path):
    return [int(number) for number in re.findall(r"\d+", path)]


def account():
    """Returns the options that start a process as another user if this one is root, which PostgreSQL refuses."""
    if os.geteuid() != 0:
        return {}
    for name in ("postgres", "nobody"):
        with contextlib.suppress(KeyError):
            entry = pwd.getpwnam(name)
            return {"user": entry.pw_uid, "group": entry.pw_gid, "extra_groups": []}
    raise Failure("PostgreSQL does not run as root, and there is no user `postgres` or `nobody`. Use another account.")


def temporary_directory():
    """Makes a directory that the server's user can enter, and that is removed at the end."""
    places = [Path(tempfile.gettempdir()), Path("/tmp"), Path("/var/tmp")]
    if os.geteuid() == 0:
        # TMPDIR may be in root's home, which other users cannot enter.
        places = [place for place in places if is_open(place.resolve())]
    directory = Path(tempfile.mkdtemp(prefix="pactum-peers-", dir=places[0]))
    processes.cleanup.callback(shutil.rmtree, directory, ignore_errors=True)
    directory.chmod(0o711)
    return directory


def is_open(directory):
    return all(part.stat().st_mode & 1 for part in (directory, *directory.parents))


def scram_secret(password):
    """Returns the password as PostgreSQL stores it (RFC 5803), with one iteration instead of the 4096 that each client
    would compute for each connection."""
    salt = secrets.token_bytes(16)
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, 1)
    stored_key = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    server_key = hmac.digest(salted, b"Server Key", "sha256")
    parts = (base64.b64encode(part).decode() for part in (salt, stored_key, server_key))
    return "SCRAM-SHA-256$1:{}${}:{}".format(*parts)


class Server:
    """A server on a free port, with its files in a new directory. The `wrapper` starts its process."""

    def __init__(self, directory, wrapper=(), **settings):
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("PG")}
        self.environment.update(LC_ALL="C", PGPASSWORD=PASSWORD)
        options = {**account(), "env": self.environment, "cwd": "/"}
        directory.mkdir(mode=0o700)
        password, data, log = directory / "password", directory / "data", directory / "log"
        password.write_text(PASSWORD)
        if "user" in options:
            for path in (directory, password):
                os.chown(path, options["user"], options["group"])
        programs = binaries()
        initdb = ["--auth=scram-sha-256", "--encoding=UTF8", "--locale=C", "--no-sync", "--username=postgres"]
        processes.run([f"{programs}/initdb", *initdb, f"--pwfile={password}", f"--pgdata={data}"], **options)

        # While this socket is bound, Linux gives its port to no other. The server can still listen there.
        self.reservation = socket.socket()
        self.reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.reservation.bind(("127.0.0.1", 0))
        self.port = self.reservation.getsockname()[1]
        if sys.platform != "linux":
            self.reservation.close()
        self.url = url(self.port)
        self.psql = [psql(), "--host=127.0.0.1", f"--port={self.port}", "--username=postgres"]
        with open(data / "postgresql.conf", "a") as file:
            for name, value in {**SETTINGS, **settings, "port": self.port}.items():
                file.write(f"{name} = '{value}'\n")
        with open(log, "w") as output:
            options.update(stdin=subprocess.DEVNULL, stdout=output, stderr=output)
            # SIGQUIT stops it at once. The data is not needed any more.
            process = processes.start([*wrapper, f"{programs}/postgres", "-D", data], signal.SIGQUIT, **options)

        def ready():
            if process.poll() is not None:
                raise Failure(f"PostgreSQL did not start:\n{log.read_text()}")
            status = data / "postmaster.pid"
            return status.exists() and re.search(r"^ready\s*$", status.read_text(), re.MULTILINE)

        processes.wait_until(ready, "PostgreSQL did not start in time")

    def sql(self, *statements):
        """Executes each statement in its own transaction, and returns what they print."""
        command = [*self.psql, "-XqAt", "--set=ON_ERROR_STOP=1"]
        for statement in statements:
            command += ["-c", statement]
        return processes.run(command, env=self.environment)

    def forced_writes(self):
        """Returns how often the write-ahead log was forced since the start. The number is exact: sessions report when
        they end, and this waits until only its own is left."""
        sessions = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'"
        processes.wait_until(lambda: self.sql(sessions) == "1", "sessions of PostgreSQL have not ended")
        # Since version 18 another view has this number.
        if int(self.sql("SHOW server_version_num")) >= 180_000:
            return int(self.sql("SELECT sum(fsyncs) FROM pg_stat_io WHERE object = 'wal'"))
        return int(self.sql("SELECT wal_sync FROM pg_stat_wal"))


def url(port):
    return f"postgres://postgres:{PASSWORD}@127.0.0.1:{port}/postgres"


def bank(directory, in_flight, wrapper=()):
    """Starts a server with accounts, as in coordinator/bench/src/participant/bank.rs."""
    server = Server(directory, wrapper, max_connections=300, max_prepared_transactions=2 * in_flight + 64)
    columns = "id bigint PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0)"
    server.sql(
        f"CREATE TABLE accounts ({columns}) WITH (fillfactor = 50)",
        f"INSERT INTO accounts SELECT id, {BALANCE} FROM generate_series(1, {ACCOUNTS}) AS id",
        DECISIONS,
        "VACUUM ANALYZE accounts",
        "CHECKPOINT",
    )
    return server


def audit(banks):
    """Checks that no branch is prepared, and that the sum of all money has not changed."""
    total = 0
    for bank in banks:
        prepared = "SELECT count(*) FROM pg_prepared_xacts"
        processes.wait_until(lambda: bank.sql(prepared) == "0", "branches are still prepared")
        total += int(bank.sql("SELECT sum(balance) FROM accounts"))
    change = total - 2 * ACCOUNTS * BALANCE
    if change:
        raise Failure(f"the banks' total changed by {change}: transfers were not atomic")


def log(directory, wrapper=()):
    """Starts a server for the decisions of Pactum and of hand-written two-phase commit."""
    server = Server(directory, wrapper)
    server.sql(DECISIONS)
    return server


def empty(log):
    """Deletes all decisions, so that each measurement starts with an empty log. The log must not be in use."""
    tables = "hand_written_decisions"
    if log.sql("SELECT to_regclass('pactum.decisions')"):
        tables += ", pactum.decisions, pactum.stragglers, pactum.undecided"
    log.sql(f"TRUNCATE {tables}")


def writers(bank: Server, seconds: float) -> float:
    """Returns how many transactions hold locks on accounts, on average. The server looks every few milliseconds."""
    watch = f"""
        DO $$ DECLARE looks float8 := 0; locks float8 := 0; BEGIN
        WHILE clock_timestamp() < now() + make_interval(secs => {seconds}) LOOP
            SELECT looks + 1, locks + count(*) INTO looks, locks FROM pg_locks
            WHERE relation = 'accounts'::regclass AND mode = 'RowExclusiveLock';
            PERFORM pg_sleep(random() * 0.004);
        END LOOP;
        PERFORM set_config('peers.writers', (locks / looks)::text, false);
        END $$"""
    return float(bank.sql(watch, "SHOW peers.writers"))

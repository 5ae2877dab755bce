"""The files of empty PostgreSQL servers, made once and then copied.

All processes that have the variable TEST_SERVER_TEMPLATES share them, and their password. Others make their own.
"""

import contextlib
import fcntl
import os
import shutil
from collections.abc import Iterator
from pathlib import Path

from .support import ENVIRONMENT, postgres, processes

assert postgres.binaries(), "PostgreSQL is missing. Install it (Debian: apt-get install postgresql)."
# PATH may have links to only some of the programs.
BINARIES = Path(postgres.binaries(), "postgres").resolve().parent

SETTINGS = {**postgres.SETTINGS, "shared_buffers": "8MB", "wal_retrieve_retry_interval": "100ms"}

_PARENT = os.environ.get("TEST_SERVER_TEMPLATES") or postgres.temporary_directory()
_HOME = Path(_PARENT, "runbooks", *BINARIES.parts[1:])


@contextlib.contextmanager
def _locked(name: str) -> Iterator[Path]:
    """Yields the path of a shared file, which no other process makes meanwhile."""
    _HOME.mkdir(mode=0o700, parents=True, exist_ok=True)
    with open(_HOME / f"{name}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield _HOME / name


def _password() -> str:
    with _locked("password") as file:
        if not file.exists():
            file.write_text(postgres.PASSWORD)
        return file.read_text()


#: The password of the superuser `postgres` and of the login `shop`.
PASSWORD = _password()
AS_SERVER = {**postgres.account(), "env": {**ENVIRONMENT, "PGPASSWORD": PASSWORD, "TZ": "UTC"}, "cwd": "/"}


def copy_or_make(name: str, data: Path) -> None:
    """Creates the data directory of a new server. Each name has a system identifier of its own."""
    with _locked(name) as template:
        if not template.exists():
            _make(data)
            # It gets its name last, so that a process that is killed here leaves no half of a template.
            unfinished = template.with_suffix(".unfinished")
            shutil.rmtree(unfinished, ignore_errors=True)
            processes.run(["cp", "-a", data, unfinished])
            unfinished.rename(template)
            return
    processes.run(["cp", "-a", template, data])


def _make(data: Path) -> None:
    secret, file = postgres.scram_secret(PASSWORD), data.with_name("password")
    file.write_text(secret)
    file.chmod(0o644)
    options = "--auth=scram-sha-256 --encoding=UTF8 --locale=C --no-sync --username=postgres --wal-segsize=1"
    processes.run([BINARIES / "initdb", *options.split(), f"--pwfile={file}", data], **AS_SERVER)
    with open(data / "postgresql.conf", "a") as configuration:
        configuration.writelines(f"{key} = '{setting}'\n" for key, setting in SETTINGS.items())
    statements = [
        f"CREATE ROLE shop LOGIN PASSWORD '{secret}'",
        "ALTER DATABASE postgres OWNER TO shop",
        # It has a third of the files that each server and each backup would copy.
        "ALTER DATABASE template0 IS_TEMPLATE false",
        "DROP DATABASE template0",
    ]
    alone = [BINARIES / "postgres", "--single", "-D", data, "--exit_on_error=on", "postgres"]
    processes.run(alone, stdin=None, input="\n".join(statements), **AS_SERVER)

"""A temporary PostgreSQL and a gateway, for the checks of the gateway. Both are stopped when the program ends."""

import importlib
import json
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, NoReturn

# From tests/peers, which must be in PYTHONPATH. They have no types.
postgres, processes = importlib.import_module("postgres"), importlib.import_module("processes")

#: The gateway refuses unknown variables, and those of PostgreSQL and pgx could name other servers.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("PACTUM", "PG"))}


def say(text: str) -> None:
    """Prints progress. Only the counter goes to stdout."""
    print(text, file=sys.stderr, flush=True)


def start_server(directory: Path, **settings: object) -> Any:
    if not (postgres.binaries() and postgres.psql()):
        sys.exit("PostgreSQL is missing. Install it (Debian: apt-get install postgresql).")
    return postgres.Server(directory, shared_buffers="32MB", **settings)


def start_gateway(command: str, log: str, databases: dict[str, str], *options: str, monitor: int = 0) -> int:
    """Starts a gateway with a coordinator inside, and returns its port for clients."""
    arguments = [command, "gateway", "-o", "json", f"--log={log}", *options]
    arguments += [f"--{name}=127.0.0.1:0" for name in ("listen", "admin-listen")]
    arguments += [f"--monitor-listen=127.0.0.1:{monitor}"]
    arguments += [f"--database={name}={url}" for name, url in databases.items()]
    gateway = processes.start(arguments, env=ENVIRONMENT, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
    addresses = gateway.stdout.readline() or sys.exit("The gateway has not started.")
    return int(json.loads(addresses)["clients"].rpartition(":")[2])


def report(check: Callable[[str, Path], int]) -> NoReturn:
    """Runs a check with this program's arguments, the command and a directory. Prints what it has counted."""
    try:
        print(check(sys.argv[1], Path(sys.argv[2])))
    except processes.Failure as failure:
        sys.exit(str(failure))
    sys.exit()

"""What happens to a site. An event is named `HOW-WHAT`, such as `restart-gateway` or `silent-log`."""

import contextlib
import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import psycopg
from kit import Postgres, until
from runbooks.servers import connect

from .sites import DATABASES, SITES, Site

#: The signal that stops a process in each kind of deploy. SIGUSR1 makes a shop in Python reach the end of its program.
DEPLOYS = {"restart": signal.SIGTERM, "exit": signal.SIGUSR1}
OUTAGES = ("refusing", "silent")


def events(site: str) -> list[str]:
    return [
        *(f"restart-{kind}" for kind in SITES[site]),
        *(f"exit-{kind}" for kind in ("service", "front") if site == "python"),
        *(f"{how}-{part}" for part in (*DATABASES, "log") for how in OUTAGES),
        "full-connections",
    ]


def has_twin(event: str) -> bool:
    """Whether the event also runs without Pactum. An exit does not, since it would be the same as a restart."""
    return not event.startswith("exit") and not event.endswith(("coordinator", "gateway", "log"))


def deploy(site: Site, how: str, kind: str) -> None:
    """One rolling restart, which replaces both copies in turn."""
    for copy in site.copies[kind]:
        copy.stop(DEPLOYS[how])
        copy.start()
        time.sleep(1)


@contextlib.contextmanager
def outage(site: Site, how: str, part: str) -> Iterator[None]:
    """Takes a server away at the worst moment: while an invoice commits, and holds the lock on the invoice counter."""
    orders, server = site.servers["orders"], site.servers[part]
    orders.sql("INSERT INTO delays VALUES (0.5)")
    delayed = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
    until("an invoice commits", lambda: orders.sql(delayed), pause_max=0.02)
    orders.sql("DELETE FROM delays")

    # Give the invoice time to prepare its branch in `stock`.
    time.sleep(0.1)
    if how == "silent":
        with _frozen(server):
            yield
    else:
        server.crash()
        yield
        server.start()


@contextlib.contextmanager
def _frozen(server: Postgres) -> Iterator[None]:
    """Pauses all processes of a server. Each child of PostgreSQL has its own process group, so each needs a signal."""
    postmaster = server.process.pid
    with contextlib.ExitStack() as thaw:
        thaw.callback(os.kill, postmaster, signal.SIGCONT)
        server.freeze()

        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                if f"\nPPid:\t{postmaster}\n" in (process / "status").read_text():
                    thaw.callback(os.kill, int(process.name), signal.SIGCONT)
                    os.kill(int(process.name), signal.SIGSTOP)
        yield


class OtherPrograms(contextlib.ExitStack):
    """Programs that take the free connections of all servers, and keep them until the end of the block."""

    def __init__(self, site: Site) -> None:
        super().__init__()
        self._servers = list(site.servers.values())
        for server in self._servers:
            # Reuse the password hash of `shop`. It has one iteration, so each login is cheap.
            [secret] = server.sql("SELECT rolpassword FROM pg_authid WHERE rolname = 'shop'")
            server.sql(f"CREATE ROLE other LOGIN PASSWORD '{secret}'")

    def fill(self) -> None:
        for server in self._servers:
            try:
                while True:
                    self.callback(connect(server.port, user="other").close)
            except psycopg.OperationalError as error:
                assert "connection slots" in str(error) or "too many clients" in str(error), error

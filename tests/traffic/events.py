"""The *events* that the traffic tests cause at a site: rolling restarts (*deploys*), outages, and full servers.

A *site* is one test deployment: a small web shop, its PostgreSQL servers, and Pactum's processes. Each process runs in
two *copies*. An event is named `HOW-WHAT`: `restart-gateway` restarts the gateways, and `silent-log` makes the server
of the decision log stop answering.
"""

import contextlib
import os
import signal
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import psycopg
from kit import Postgres, until
from kit.proxy import Proxy
from runbooks.servers import connect

from .sites import DATABASES, SITES, Site

#: For each kind of deploy, the signal that stops a process. On SIGUSR1, the Python shop lets its program end without
#: closing its connection to Pactum.
DEPLOYS = {"restart": signal.SIGTERM, "exit": signal.SIGUSR1}
#: In a failover, the machine vanishes while bytes are under way, and another one gets its address.
OUTAGES = ("refusing", "silent", "failover")
#: Short stalls, of a server or of the network to it.
STALLS = ("pausing", "lagging")


def events(site: str) -> list[str]:
    if site == "unpinged":
        # Such a pool fails a request for each connection that is closed, so it is not meant for deploys.
        return [f"{how}-stock" for how in OUTAGES]
    return [
        *(f"restart-{kind}" for kind in SITES[site]),
        *(f"exit-{kind}" for kind in ("service", "front") if site == "python"),
        *(f"{how}-{part}" for part in (*DATABASES, "log") for how in OUTAGES + STALLS if how != "failover"),
        "failover-stock",
        "full-connections",
    ]


def has_twin(event: str) -> bool:
    """Returns whether the event is also tested with a shop that does not use Pactum, for comparison.

    That excludes events that hit Pactum's own processes or log, and the events `exit-*`, which would then equal
    `restart-*`.
    """
    return not event.startswith("exit") and not event.endswith(("coordinator", "gateway", "log"))


def deploy(site: Site, how: str, kind: str) -> None:
    """Performs one rolling restart: stops and starts the two copies of a process, one after the other."""
    for copy in site.copies[kind]:
        copy.stop(DEPLOYS[how])
        copy.start()
        time.sleep(1)


@contextlib.contextmanager
def outage(site: Site, how: str, part: str) -> Iterator[None]:
    """Crashes or freezes the database server `part` for the duration of the `with` block.

    The outage starts at the worst moment: while a transaction that creates an invoice is committing, and holds the lock
    on the invoice counter that all such transactions need.
    """
    orders, server = site.servers["orders"], site.servers[part]
    orders.sql("INSERT INTO delays VALUES (0.5)")
    delayed = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
    until("an invoice commits", lambda: orders.sql(delayed), pause_max=0.02)
    orders.sql("DELETE FROM delays")

    # Give the delayed transaction, which creates an invoice, time to prepare its branch in the database `stock`.
    time.sleep(0.1)
    if how == "silent":
        with frozen(server):
            yield
        return
    with site.networks[part].vanished() if how == "failover" else contextlib.nullcontext():
        server.crash()
        yield
        server.start()


@contextlib.contextmanager
def held_back(network: Proxy) -> Iterator[None]:
    """Delays all data in both directions until the end of the `with` block."""
    is_over = threading.Event()
    network.before_request = network.before_answer = lambda *_: is_over.wait()
    try:
        yield
    finally:
        is_over.set()


@contextlib.contextmanager
def frozen(server: Postgres) -> Iterator[None]:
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
    """Simulates other programs that take all free connections of the database servers.

    `fill` opens the connections, and they stay open until the end of the `with` block.
    """

    def __init__(self, site: Site, spared: str = "") -> None:
        super().__init__()
        self._servers = [server for part, server in site.servers.items() if part != spared]
        for server in self._servers:
            # Give the new role the password hash of the role `shop`. That hash has one iteration, so logins are fast.
            [secret] = server.sql("SELECT rolpassword FROM pg_authid WHERE rolname = 'shop'")
            server.sql(f"CREATE ROLE other LOGIN PASSWORD '{secret}'")

    def fill(self) -> None:
        for server in self._servers:
            try:
                while True:
                    self.callback(connect(server.port, user="other").close)
            except psycopg.OperationalError as error:
                assert "connection slots" in str(error) or "too many clients" in str(error), error

"""Starts the servers and processes for the traffic tests. Pactum runs with its default settings.

A *site* is one test deployment: a small web shop, its PostgreSQL servers, and Pactum's processes. Each process but
PostgreSQL and HAProxy runs in two *copies*, so that one can serve while the other restarts.
"""

import os
import re
import socket
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from kit import ENVIRONMENT, ROOT, Coordinator, Gateway, Process, cleanup, database_options
from kit.postgres import url
from kit.programs import start_balancer
from kit.proxy import Proxy
from runbooks.servers import Server

#: For each site, the kinds of process that it runs. `front` is the shop that receives the test's requests, and
#: `service` is a second shop that `front` calls for its work in the database `stock`. `unpinged` is `django` without
#: the check of a connection before each request.
SITES = {
    "django": ("gateway", "front"),
    "unpinged": ("gateway", "front"),
    "python": ("coordinator", "service", "front"),
    "rust": ("coordinator", "service", "front"),
    "embedded": ("front",),
}
DATABASES = ("orders", "stock")

#: How many requests each copy of a shop serves at once.
WORKERS = 8

#: Creates the counter for invoice numbers, with a trigger that delays the commit of each update to it for as long as
#: the table `delays` has a row. A test uses that delay to start an outage in the middle of a commit.
INVOICES = """
    CREATE TABLE invoices AS SELECT 0 AS last;
    CREATE TABLE delays (seconds float);
    CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN PERFORM pg_sleep(seconds) FROM delays; RETURN NULL; END';
    CREATE CONSTRAINT TRIGGER delay AFTER UPDATE ON invoices INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION delay()
"""


def make_shop(command: Sequence[str], output: Path, listener: socket.socket, variables: Mapping[str, str]) -> Process:
    """Returns a process for one copy of a shop, without starting it.

    The process gets the listening socket `listener` as its standard input.
    """
    environment = {**ENVIRONMENT, "WORKERS": str(WORKERS), **variables}
    return Process(command, output, ready="the shop is open", stdin=listener, env=environment, cwd=ROOT / "tests")


class Site:
    """Starts a site, without Pactum if `is_plain`. Requests go to `port`, and the logs go to the folder `home`.

    With `has_networks`, all processes reach each server through its proxy in `networks`.
    """

    def __init__(self, name: str, is_plain: bool, home: Path, has_networks: bool = False) -> None:
        self.name, self.is_plain, self.home = name, is_plain, home
        self.copies: dict[str, Sequence[Process]] = {}

        parts = DATABASES if is_plain else (*DATABASES, "log")
        self.servers = {part: Server.empty(part, home / f"postgres-{part}.log") for part in parts}
        for part in DATABASES:
            self.servers[part].sql("SET ROLE shop; CREATE TABLE sales (number int, invoice int)")
        self.servers["orders"].sql(f"SET ROLE shop; {INVOICES}")

        self.networks = {part: cleanup.enter_context(Proxy(self.servers[part].port)) for part in parts if has_networks}
        self.urls = {part: url((self.networks or self.servers)[part].port, user="shop") for part in parts}
        #: The URLs with which the shop's own statements reach the databases.
        self.client_urls = {name: self.urls[name] for name in DATABASES}

        pactum = {} if is_plain else self._start_pactum()
        stock = {"STOCK": self.urls["stock"]}
        if "service" in SITES[name]:
            stock = {"SERVICE": f"http://127.0.0.1:{self._start_shops('service', pactum | stock)}"}
        self.port = self._start_shops("front", pactum | stock | {"ORDERS": self.urls["orders"]})

    def database_errors(self) -> list[str]:
        """Returns the errors in the PostgreSQL logs. The shop's own statements cause none, so any are Pactum's."""
        logs = {part: server.printed() for part, server in self.servers.items()}
        return [f"{part}: {line}" for part, log in logs.items() for line in re.findall("ERROR: .*", log)]

    def _start_pactum(self) -> dict[str, str]:
        """Starts the site's coordinators or gateways. Returns the variable that tells a shop where they are."""
        urls = self.urls
        if "coordinator" in SITES[self.name]:
            coordinators = [Coordinator(self.home / f"coordinator-{copy}.log") for copy in (1, 2)]
            self.copies["coordinator"] = [each.start(f"--log={urls['log']}") for each in coordinators]
            return {"COORDINATORS": ",".join(each.url for each in coordinators)}

        if "gateway" in SITES[self.name]:
            gateways = [Gateway(self.home / f"gateway-{copy}.log") for copy in (1, 2)]
            self.copies["gateway"] = [each.start(*database_options(urls)) for each in gateways]
            port = start_balancer(gateways, self.home / "haproxy.log")
            self.client_urls = {name: url(port, database=name, user="shop") for name in DATABASES}
            return {"GATEWAY": str(port)}

        return {"LOG": urls["log"]}

    def _start_shops(self, kind: str, environment: Mapping[str, str]) -> int:
        """Starts two copies of the shop, and returns their common port.

        The copies share a listening socket that stays open while they restart. Requests wait in that socket's queue,
        so none is lost.
        """
        listener = cleanup.enter_context(socket.create_server(("127.0.0.1", 0), backlog=4096))
        if module := {"python": "with_sdk", "django": "with_django", "unpinged": "with_django"}.get(self.name):
            command = [sys.executable, "-B", "-m", f"traffic.shops.{module}"]
        else:
            command = [os.path.abspath(os.environ["PACTUM_ROLE"]), "traffic"]

        environment = {**environment, "PINGS": "" if self.name == "unpinged" else "yes"}
        copies = [make_shop(command, self.home / f"{kind}-{copy}.log", listener, environment) for copy in (1, 2)]
        self.copies[kind] = [copy.start() for copy in copies]
        return int(listener.getsockname()[1])

"""Starts the servers and processes for the serializability tests. Pactum runs with its default settings.

A *site* is one test setup: three databases, and services that use them through an SDK. Sites differ mainly in their
*drivers*, which are the database libraries that the services use.
"""

import json
import os
import socket
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from kit import Coordinator, cleanup
from kit.sql import Session
from runbooks.servers import Server
from traffic.sites import make_shop

from .databases import Delay, Mariadb, create_database
from .programs import DATABASES, TABLES

PYTHON = ("threads", "asyncio")

#: For each site, a string for each of its services. The three words are the service's drivers for the databases
#: `orders`, `stock` and `audit`. A `-` means that the service does not use that database.
SITES = {
    "sqlx": 2 * ["sqlx sqlx sqlx"],
    "handles": ["handle handle handle", "handle owned handle"],
    "drivers": ["tokio-postgres sea-orm diesel", "diesel tokio-postgres sea-orm"],
    "mariadb": 2 * ["sqlx mysql sqlx"],
    "embedded": 2 * ["sqlx sqlx sqlx"],
    "threads": 2 * ["threads threads threads"],
    "asyncio": 2 * ["asyncio asyncio asyncio"],
    "mixed": 2 * ["sqlx sqlx -", "- threads threads"],
}


@dataclass(frozen=True)
class Service:
    port: int
    drivers: Mapping[str, str]
    is_rust: bool


class Site:
    """Starts the site with this name, and writes its logs to the folder `home`."""

    def __init__(self, name: str, has_waiting_rule: bool, home: Path) -> None:
        self.name, self.is_embedded = name, name == "embedded"
        self.mariadb = ["stock"] if name == "mariadb" else []
        self._program = os.environ["PACTUM_SERIAL"]

        # `orders` and `audit` share a server, to test that an SDK tells the prepared branches of two databases apart.
        shared, other = Server.empty("orders"), Server.empty("stock")
        self.databases: dict[str, Session | Mariadb] = {
            "orders": create_database(shared, "orders"),
            "stock": Mariadb(self._program) if self.mariadb else create_database(other, "stock"),
            "audit": create_database(shared, "audit"),
        }
        for database in self.databases.values():
            for table in TABLES:
                database.sql(table)
        self.delays = {part: Delay(database.url) for part, database in self.databases.items()}

        self._environment = {"WAITING_RULE": "on" if has_waiting_rule else "off"}
        if self.is_embedded:
            self._environment["LOG"] = self.delays["stock"].url
        else:
            log = create_database(other, "log").url
            self._environment["COORDINATOR"] = Coordinator(home / "coordinator.log").start(f"--log={log}").url

        self.services = [self._start(drivers, home) for drivers in SITES[name]]

    def _start(self, words: str, home: Path) -> Service:
        drivers = {name: driver for name, driver in zip(DATABASES, words.split(), strict=True) if driver != "-"}
        is_rust = set(drivers.values()).isdisjoint(PYTHON)
        command = [self._program] if is_rust else [sys.executable, "-B", "-m", "serial.service"]
        databases = json.dumps([(name, driver, self.delays[name].url) for name, driver in drivers.items()])

        listener = cleanup.enter_context(socket.create_server(("127.0.0.1", 0)))
        port = listener.getsockname()[1]
        variables = self._environment | {"DATABASES": databases}
        make_shop(command, home / f"service-{port}.log", listener, variables).start()
        return Service(port, drivers, is_rust)

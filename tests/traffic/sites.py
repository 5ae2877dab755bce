"""The servers and processes of a site. Each process has two copies, and Pactum's default settings."""

import os
import re
import socket
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from runbooks.programs import Program
from runbooks.servers import Server, url
from runbooks.support import ENVIRONMENT, postgres, processes, reserve_port, until

TESTS = Path(__file__).resolve().parent.parent

#: The kinds of process that each site has.
SITES = {
    "django": ("gateway", "front"),
    "python": ("coordinator", "service", "front"),
    "rust": ("coordinator", "service", "front"),
    "embedded": ("front",),
}
DATABASES = ("orders", "stock")

#: How many requests each copy of a shop serves at once.
WORKERS = 8

#: While `delays` has a row, the commit of an invoice takes long enough for an outage to hit it.
INVOICES = """
    CREATE TABLE invoices AS SELECT 0 AS last;
    CREATE TABLE delays (seconds float);
    CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN PERFORM pg_sleep(seconds) FROM delays; RETURN NULL; END';
    CREATE CONSTRAINT TRIGGER delay AFTER UPDATE ON invoices INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION delay()
"""


class Node(Program):
    """A coordinator, or a gateway with a coordinator inside."""

    def __init__(self, home: Path, name: str, *arguments: str) -> None:
        super().__init__(home, name)
        is_gateway = arguments[0] == "gateway"
        self.port, self.admin = reserve_port(), reserve_port() if is_gateway else self.monitor
        ports = {"listen": self.port, "admin-listen": self.admin}
        if is_gateway:
            ports["monitor-listen"] = self.monitor
        self.arguments = [*arguments, *(f"--{option}=127.0.0.1:{port}" for option, port in ports.items())]

    def start(self) -> None:
        self.spawn(*self.arguments)
        self.wait_ready()


class Shop:
    """A copy of the user's program."""

    def __init__(self, output: Path, command: Sequence[str], listener: socket.socket, more: Mapping[str, str]) -> None:
        self.name, self.output, self.command, self.listener = output.stem, output, command, listener
        path = os.environ.get("PYTHONPATH", "")
        self.environment = {**ENVIRONMENT, "PYTHONPATH": path, "WORKERS": str(WORKERS), **more}
        self.starts = 0

    def start(self) -> None:
        self.starts += 1
        with open(self.output, "a") as output:
            streams = {"stdin": self.listener, "stdout": output, "stderr": output}
            self.process = processes.start(self.command, env=self.environment, cwd=TESTS, **streams)
        until(f"{self.name} is open", self._is_open)

    def _is_open(self) -> bool:
        assert self.process.poll() is None, f"{self.name} has ended: {self.output.read_text()[-400:]}"
        return self.output.read_text().count("the shop is open") == self.starts


class Site:
    """Starts a site, or its twin without Pactum. `port` takes its requests, and `home` gets its logs."""

    def __init__(self, name: str, is_plain: bool, home: Path) -> None:
        self.name, self.is_plain, self.home = name, is_plain, home
        self.copies: dict[str, Sequence[Node | Shop]] = {}

        self.servers = {part: Server.empty(part) for part in (DATABASES if is_plain else (*DATABASES, "log"))}
        for part in self.servers:
            processes.cleanup.callback(self.keep_log, part)
        for part in DATABASES:
            self.servers[part].sql("SET ROLE shop; CREATE TABLE sales (number int, invoice int)")
        self.servers["orders"].sql(f"SET ROLE shop; {INVOICES}")

        pactum = {} if is_plain else self._start_pactum()
        stock = {"STOCK": url(self.servers["stock"])}
        if "service" in SITES[name]:
            stock = {"SERVICE": f"http://127.0.0.1:{self._start_shops('service', pactum | stock)}"}
        self.port = self._start_shops("front", pactum | stock | {"ORDERS": url(self.servers["orders"])})

    def keep_log(self, part: str) -> None:
        """Saves the log of a server, which its next start overwrites."""
        with open(self.home / f"postgres-{part}.log", "a") as kept:
            kept.write(self._log(part))

    def database_errors(self) -> list[str]:
        """The shop's own statements cause no error, so all errors are Pactum's."""
        return [f"{part}: {line}" for part in self.servers for line in re.findall("ERROR: .*", self._log(part))]

    def _log(self, part: str) -> str:
        return (self.servers[part].home / "log").read_text(errors="replace")

    def _start_pactum(self) -> dict[str, str]:
        """Returns the variable that tells a shop where Pactum is."""
        log = url(self.servers["log"])
        if "coordinator" in SITES[self.name]:
            nodes = self._start_nodes("coordinator", "serve", f"--log={log}")
            return {"COORDINATORS": ",".join(f"http://127.0.0.1:{node.port}" for node in nodes)}

        if "gateway" in SITES[self.name]:
            databases = [f"--database={part}={url(self.servers[part])}" for part in DATABASES]
            nodes = self._start_nodes("gateway", "gateway", f"--log={log}", *databases)
            return {"GATEWAY": str(self._start_haproxy(nodes))}

        return {"LOG": log}

    def _start_nodes(self, kind: str, *arguments: str) -> list[Node]:
        nodes = [Node(self.home, f"{kind}-{copy}", *arguments) for copy in (1, 2)]
        self._start(kind, nodes)
        return nodes

    def _start_shops(self, kind: str, environment: Mapping[str, str]) -> int:
        """Returns the port of both copies.

        The copies share a listening socket that outlives them. Its queue is a balancer that loses no request.
        """
        listener = processes.cleanup.enter_context(socket.create_server(("127.0.0.1", 0), backlog=4096))
        if module := {"python": "with_sdk", "django": "with_django"}.get(self.name):
            command = [sys.executable, "-B", "-m", f"traffic.shops.{module}"]
        else:
            command = [os.path.abspath(os.environ["PACTUM_ROLE"]), "traffic"]

        self._start(kind, [Shop(self.home / f"{kind}-{copy}.log", command, listener, environment) for copy in (1, 2)])
        return int(listener.getsockname()[1])

    def _start(self, kind: str, copies: Sequence[Node | Shop]) -> None:
        self.copies[kind] = copies
        for copy in copies:
            copy.start()

    def _start_haproxy(self, gateways: Sequence[Node]) -> int:
        """Starts the balancer that the manual shows, and returns its port."""
        port, file = reserve_port(), postgres.temporary_directory() / "haproxy.cfg"
        [text] = re.findall("```haproxy\n(.*?)```", (TESTS.parent / "docs/gateways.md").read_text(), re.DOTALL)
        text = re.sub("bind .*", f"bind 127.0.0.1:{port}", text)
        for gateway in gateways:
            text = text.replace(f"{gateway.name}:7602 port 7603", f"{gateway.name}:7602 port {gateway.monitor}")
            text = text.replace(f"{gateway.name}:7602", f"127.0.0.1:{gateway.port}")
        file.write_text(text)

        with open(self.home / "haproxy.log", "a") as output:
            processes.start(["haproxy", "-db", "-n", "400", "-f", file], stderr=output, **postgres.account())
        until("HAProxy listens", lambda: _listens(port))
        return port


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0

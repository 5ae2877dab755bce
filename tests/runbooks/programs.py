"""The command `pactum`: gateways, relays, and an operator's commands."""

import contextlib
import http.client
import json
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from .servers import Connection, connect
from .support import ENVIRONMENT, LIMIT, processes, reserve_port, until

PACTUM = os.path.abspath(os.environ["PACTUM"])

#: With more heartbeats, a gateway that stalls for two seconds keeps its lease.
SETTINGS = ["--set=drain=1s", "--set=heartbeat=500ms", "--set=retry_cap=500ms"]


class Answer(NamedTuple):
    """An exit code or a status of HTTP, and its text."""

    code: int
    text: str


def attempt(*arguments: str) -> Answer:
    command = [PACTUM, "--no-input", f"--timeout={LIMIT}s", *arguments]
    ended = subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, timeout=2 * LIMIT)
    return Answer(ended.returncode, ended.stdout + (ended.stderr if ended.returncode else ""))


def pactum(*arguments: str) -> str:
    """Runs a command that must succeed."""
    code, text = attempt(*arguments)
    assert code == 0, f"pactum {' '.join(arguments)} exits with {code}:\n{text}"
    return text


class Program:
    """A process that keeps its ports and its log file when it is started again."""

    def __init__(self, home: Path, name: str) -> None:
        self.name, self.output, self.monitor = name, home / f"{name}.log", reserve_port()
        #: The build of the command for its next start.
        self.command = PACTUM

    def spawn(self, *arguments: str) -> None:
        with open(self.output, "a") as output:
            self.process = processes.start([self.command, *arguments], env=ENVIRONMENT, stdout=output, stderr=output)

    def stop(self) -> None:
        processes.stop(self.process, signal.SIGTERM)
        assert self.process.returncode == 0, f"{self.name} has stopped with {self.process.returncode}"

    def kill(self) -> None:
        processes.stop(self.process)

    def get(self, path: str, port: int | None = None) -> Answer:
        assert self.process.poll() is None, f"{self.name} has ended: {self.output.read_text()[-400:]}"
        port = port or self.monitor
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=LIMIT)) as connection:
            try:
                connection.request("GET", path)
                response = connection.getresponse()
                return Answer(response.status, response.read().decode())
            except OSError as error:
                return Answer(0, str(error))

    def wait_live(self) -> None:
        self._wait("/health/live", 200)

    def wait_ready(self) -> None:
        self._wait("/health/ready", 200)

    def wait_not_ready(self, *words: str) -> None:
        self._wait("/health/ready", 503, *words)

    def _wait(self, path: str, code: int, *words: str) -> None:
        until(
            f"{path} of {self.name} is {code} {' '.join(words)}",
            lambda: self.get(path),
            lambda answer: answer.code == code and all(word in answer.text for word in words),
        )


class Gateway(Program):
    def __init__(self, home: Path, name: str) -> None:
        super().__init__(home, name)
        self.port, self.admin = reserve_port(), reserve_port()
        self._server = f"--server=http://127.0.0.1:{self.admin}"
        self._idle: dict[str, Connection] | None = None

    def start(self, *options: str) -> None:
        ports = {"listen": self.port, "monitor-listen": self.monitor}
        if any(option.startswith("--log") for option in options):
            ports["admin-listen"] = self.admin
        addresses = [f"--{name}=127.0.0.1:{port}" for name, port in ports.items()]
        self.spawn("gateway", *SETTINGS, *addresses, *options)

    def connect(self, database: str) -> Connection:
        if self._idle and database in self._idle:
            return self._idle.pop(database)
        connection = connect(self.port, database, "shop")
        processes.cleanup.callback(connection.close)
        return connection

    def release(self, connection: Connection) -> None:
        if self._idle is None or connection.closed:
            connection.close()
        else:
            self._idle[connection.info.dbname] = connection

    @contextlib.contextmanager
    def pooling(self) -> Iterator[None]:
        """Meanwhile, sales that follow each other use the same connections."""
        self._idle = {}
        try:
            yield
        finally:
            for connection in self._idle.values():
                connection.close()
            self._idle = None

    def attempt(self, *arguments: str) -> Answer:
        return attempt(self._server, *arguments)

    def pactum(self, *arguments: str) -> str:
        return pactum(self._server, *arguments)

    def json(self, *arguments: str) -> Any:
        return json.loads(self.pactum("--output=json", *arguments))

    def metric(self, series: str) -> float:
        """Of the coordinator inside."""
        lines = self.get("/metrics", self.admin).text.splitlines()
        [found] = [line.split()[-1] for line in lines if line.startswith(f"{series} ")]
        return float(found)

    def wait_without_quarantine(self, database: str) -> None:
        self._wait("/metrics", 200, f'pactum_gateway_branches_quarantined{{database="{database}"}} 0')

    def wait_says(self, words: str, *command: str) -> str:
        what = f"`{' '.join(command)}` at {self.name} says {words!r}"
        return until(what, lambda: self.attempt(*command).text, lambda text: words in text)

    def wait_passes(self, *command: str) -> None:
        what = f"`{' '.join(command)}` passes at {self.name}"
        until(what, lambda: self.attempt(*command), lambda answer: answer.code == 0)

    def forget(self, gid: str, reason: str) -> None:
        """A coordinator refuses this until the branches have confirmed their end, which is later than the end."""
        self.wait_passes("tx", "forget", gid, f"--reason={reason}", "--yes")

    def wait_fails(self, command: str) -> None:
        until(f"`{command}` fails at {self.name}", lambda: self.attempt(command), lambda answer: answer.code in (1, 2))


class Relay(Program):
    def start(self, *options: str) -> None:
        self.spawn("relay", "--destination=parcels", f"--monitor-listen=127.0.0.1:{self.monitor}", *options)
        self.wait_live()

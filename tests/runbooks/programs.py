"""A gateway, with the connections of its clients and the questions that an operator asks it."""

import contextlib
import json
from collections.abc import Iterator
from typing import Any

import kit
from kit import cleanup, until
from kit.processes import Command
from kit.sql import Connection

from .servers import connect


class Gateway(kit.Gateway):
    #: With frequent heartbeats, a gateway that stalls for two seconds keeps its lease.
    settings: Command = ("--set=drain=1s", "--set=heartbeat=500ms", "--set=retry_cap=500ms")

    #: The unused connection to each database, while `pooling` is on.
    _idle: dict[str, Connection] | None = None

    def command_line(self) -> Command:
        return [*super().command_line(), *self.settings]

    def connect(self, database: str) -> Connection:
        if self._idle and database in self._idle:
            return self._idle.pop(database)
        connection = connect(self.port, database, "shop")
        cleanup.callback(connection.close)
        return connection

    def release(self, connection: Connection) -> None:
        if self._idle is None or connection.closed:
            connection.close()
        else:
            self._idle[connection.info.dbname] = connection

    @contextlib.contextmanager
    def pooling(self) -> Iterator[None]:
        """During the block, each sale reuses the connections of the sale before it."""
        self._idle = {}
        try:
            yield
        finally:
            for connection in self._idle.values():
                connection.close()
            self._idle = None

    def json(self, *arguments: str) -> Any:
        return json.loads(self.pactum("--output=json", *arguments))

    def metric(self, series: str) -> float:
        """Returns a metric of the coordinator inside the gateway."""
        lines = self.get("/metrics", self.admin).text.splitlines()
        [found] = [line.split()[-1] for line in lines if line.startswith(f"{series} ")]
        return float(found)

    def wait_without_quarantine(self, database: str) -> None:
        self.wait_answers("/metrics", 200, f'pactum_gateway_branches_quarantined{{database="{database}"}} 0')

    def wait_says(self, words: str, *command: str) -> str:
        what = f"`{' '.join(command)}` at {self.name} says {words!r}"
        return until(what, lambda: self.attempt(*command).text, lambda text: words in text)

    def wait_passes(self, *command: str) -> None:
        what = f"`{' '.join(command)}` passes at {self.name}"
        until(what, lambda: self.attempt(*command), lambda answer: answer.code == 0)

    def forget(self, gid: str, reason: str) -> None:
        """Repeats `tx forget`, which a coordinator refuses until all branches have confirmed their end."""
        self.wait_passes("tx", "forget", gid, f"--reason={reason}", "--yes")

    def wait_fails(self, command: str) -> None:
        until(f"`{command}` fails at {self.name}", lambda: self.attempt(command), lambda answer: answer.code in (1, 2))

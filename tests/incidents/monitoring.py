"""Runs Prometheus and Alertmanager with the configuration in docs/monitoring. Only the addresses in it are changed."""

import json
import shutil
import signal
import time
import urllib.parse
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kit import Process, WebServer, free_port, request, start, temporary_directory, until

from . import SHIPPED

Labels = Mapping[str, str]


@dataclass(frozen=True)
class Notification:
    """One firing alert in a message of Alertmanager."""

    receiver: str
    #: Alertmanager's key for the alert's group. A paging service calls a person once for each group.
    group: str
    labels: Labels
    annotations: Labels


class Pager(WebServer):
    """A fake paging service: the webhook that records all notifications of Alertmanager, both pages and tickets."""

    def __init__(self) -> None:
        super().__init__(self._receive)
        self.notifications: list[Notification] = []

    def find(self, labels: Labels) -> Notification | None:
        return next((each for each in self.notifications if labels.items() <= each.labels.items()), None)

    def groups(self, receiver: str) -> set[str]:
        return {each.group for each in self.notifications if each.receiver == receiver}

    def _receive(self, _: object, body: bytes) -> tuple[int, Labels]:
        message = json.loads(body)
        for alert in message["alerts"]:
            if alert["status"] == "firing":
                found = Notification(message["receiver"], message["groupKey"], alert["labels"], alert["annotations"])
                self.notifications.append(found)
        return 200, {}


class Monitoring:
    """Starts Prometheus and Alertmanager.

    `targets` maps each default port in prometheus.yaml to the ports of the test's processes, which Prometheus scrapes
    instead.
    """

    def __init__(self, home: Path, targets: Mapping[int, list[int]]) -> None:
        self.pager, self._home, self._port = Pager(), home, free_port()
        self._folder = temporary_directory()
        shutil.copytree(SHIPPED, self._folder, dirs_exist_ok=True)

        manager = free_port()
        self._replace("alertmanager.yaml", "127.0.0.1:5001", f"127.0.0.1:{self.pager.server_port}")
        for default, ports in {**targets, 9093: [manager]}.items():
            self._replace("prometheus.yaml", _addresses([default]), _addresses(ports))

        # The empty cluster address keeps Alertmanager from listening on a second, fixed port.
        program = "prometheus-alertmanager" if shutil.which("prometheus-alertmanager") else "alertmanager"
        self._start(program, "alertmanager", manager, "--storage.path=silences", "--cluster.listen-address=")
        self._start_prometheus()
        scraped = sum(map(len, targets.values()))
        until("all targets are up", lambda: self.query("up == 1"), lambda found: len(found) == scraped)

    def restart_prometheus(self) -> None:
        self._prometheus.end(signal.SIGTERM)
        self._start_prometheus()

        # Wait for the first scrape after the restart. If a time series disappeared before that scrape, Prometheus would
        # not notice, and would go on using its last value for five minutes.
        def is_scraped() -> bool:
            targets = self._ask("targets")["activeTargets"]
            return bool(targets) and all(target["health"] != "unknown" for target in targets)

        until("Prometheus has scraped all targets", is_scraped)
        until("Prometheus has evaluated its rules", self.firing)

    def replace_targets(self, old: list[int], new: list[int]) -> None:
        """Gives one job other ports, and lets Prometheus read its configuration again."""
        self._replace("prometheus.yaml", _addresses(old), _addresses(new))
        self._prometheus.process.send_signal(signal.SIGHUP)

    def query(self, expression: str) -> list[Labels]:
        return [series["metric"] for series in self._ask("query", query=expression)["result"]]

    def firing(self) -> list[Labels]:
        return [alert["labels"] for alert in self._ask("alerts")["alerts"] if alert["state"] == "firing"]

    def ever_firing(self) -> list[Labels]:
        return self.query('count_over_time(ALERTS{alertstate="firing"}[1d])')

    def pauses(self, labels: Labels, since: float) -> list[int]:
        """Returns the moments at which no alert with these labels was firing, in seconds after `since`."""
        matchers = ",".join(f'{name}="{value}"' for name, value in labels.items())
        absent = f'absent(ALERTS{{alertstate="firing",{matchers}}})'
        found = self._ask("query_range", query=absent, start=since, end=time.time(), step=5)["result"]
        return [round(moment - since) for series in found for moment, _ in series["values"]]

    def rule_errors(self) -> list[str]:
        rules = [rule for group in self._ask("rules")["groups"] for rule in group["rules"]]
        return [f"{rule['name']}: {rule['lastError']}" for rule in rules if rule.get("lastError")]

    def _replace(self, file: str, old: str, new: str) -> None:
        text = (self._folder / file).read_text()
        assert old in text, f"{file} lacks {old}"
        (self._folder / file).write_text(text.replace(old, new))

    def _start_prometheus(self) -> None:
        self._prometheus = self._start("prometheus", "prometheus", self._port, "--storage.tsdb.path=series")

    def _start(self, program: str, name: str, port: int, *options: str) -> Process:
        command = [program, f"--config.file={name}.yaml", f"--web.listen-address=127.0.0.1:{port}", *options]
        process = start(command, self._home / f"{name}.log", cwd=self._folder)
        process.until(f"{name} is ready", lambda: request(port, "/-/ready").status == 200)
        return process

    def _ask(self, route: str, **parameters: object) -> Any:
        response = request(self._port, f"/api/v1/{route}?{urllib.parse.urlencode(parameters)}")
        assert response.status == 200, response.text
        return json.loads(response.text)["data"]


def _addresses(ports: Iterable[int]) -> str:
    return json.dumps([f"127.0.0.1:{port}" for port in ports])

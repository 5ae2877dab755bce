"""Prometheus and Alertmanager with the shipped files, in which only addresses are replaced."""

import http.server
import json
import shutil
import signal
import threading
import time
import urllib.parse
import urllib.request
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from runbooks.support import ENVIRONMENT, LIMIT, postgres, processes, reserve_port, until

from . import SHIPPED

Labels = Mapping[str, str]


@dataclass(frozen=True)
class Notification:
    """One firing alert in a message of Alertmanager."""

    receiver: str
    #: A pager opens one incident for all messages of a group.
    group: str
    labels: Labels
    annotations: Labels


class Pager(http.server.ThreadingHTTPServer):
    """The webhook of both receivers."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.notifications: list[Notification] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()
        processes.cleanup.callback(self.server_close)
        processes.cleanup.callback(self.shutdown)

    def find(self, labels: Labels) -> Notification | None:
        return next((each for each in self.notifications if labels.items() <= each.labels.items()), None)

    def groups(self, receiver: str) -> set[str]:
        return {each.group for each in self.notifications if each.receiver == receiver}


class _Handler(http.server.BaseHTTPRequestHandler):
    server: Pager

    def do_POST(self) -> None:
        message = json.loads(self.rfile.read(int(self.headers["content-length"])))
        for alert in message["alerts"]:
            if alert["status"] == "firing":
                found = Notification(message["receiver"], message["groupKey"], alert["labels"], alert["annotations"])
                self.server.notifications.append(found)
        self.send_response(200)
        self.end_headers()

    def log_message(self, format: str, *arguments: object) -> None:
        pass


class Monitoring:
    """`targets` has the ports that replace each default port of prometheus.yaml."""

    def __init__(self, home: Path, targets: Mapping[int, list[int]]) -> None:
        self.pager, self._home, self._port = Pager(), home, reserve_port()
        self._folder: Path = postgres.temporary_directory()
        shutil.copytree(SHIPPED, self._folder, dirs_exist_ok=True)

        manager = reserve_port()
        self._replace("alertmanager.yaml", "127.0.0.1:5001", f"127.0.0.1:{self.pager.server_port}")
        for default, ports in {**targets, 9093: [manager]}.items():
            self._replace("prometheus.yaml", _addresses([default]), _addresses(ports))

        # Without an address for its cluster, Alertmanager listens on no other port.
        program = "prometheus-alertmanager" if shutil.which("prometheus-alertmanager") else "alertmanager"
        self._start(program, "alertmanager", manager, "--storage.path=silences", "--cluster.listen-address=")
        self._start_prometheus()
        scraped = sum(map(len, targets.values()))
        until("all targets are up", lambda: self.query("up == 1"), lambda found: len(found) == scraped)

    def restart_prometheus(self) -> None:
        processes.stop(self._prometheus, signal.SIGTERM)
        self._start_prometheus()

        # Prometheus takes five minutes to forget a series that has ended between its stop and its first scrape.
        def is_scraped() -> bool:
            targets = self._ask("targets")["activeTargets"]
            return bool(targets) and all(target["health"] != "unknown" for target in targets)

        until("Prometheus has scraped all targets", is_scraped)
        until("Prometheus has evaluated its rules", self.firing)

    def query(self, expression: str) -> list[Labels]:
        return [series["metric"] for series in self._ask("query", query=expression)["result"]]

    def firing(self) -> list[Labels]:
        return [alert["labels"] for alert in self._ask("alerts")["alerts"] if alert["state"] == "firing"]

    def ever_firing(self) -> list[Labels]:
        return self.query('count_over_time(ALERTS{alertstate="firing"}[1d])')

    def pauses(self, labels: Labels, since: float) -> list[int]:
        """The seconds after a time at which no such alert was firing."""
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

    def _start(self, program: str, name: str, port: int, *options: str) -> Any:
        command = [program, f"--config.file={name}.yaml", f"--web.listen-address=127.0.0.1:{port}", *options]
        with open(self._home / f"{name}.log", "a") as output:
            process = processes.start(command, cwd=self._folder, env=ENVIRONMENT, stdout=output, stderr=output)

        def is_ready() -> bool:
            assert process.poll() is None, f"{name} has ended: see {name}.log"
            try:
                return bool(urllib.request.urlopen(f"http://127.0.0.1:{port}/-/ready", timeout=LIMIT).read())
            except OSError:
                return False

        until(f"{name} is ready", is_ready)
        return process

    def _ask(self, route: str, **parameters: object) -> Any:
        address = f"http://127.0.0.1:{self._port}/api/v1/{route}?{urllib.parse.urlencode(parameters)}"
        with urllib.request.urlopen(address, timeout=LIMIT) as answer:
            return json.load(answer)["data"]


def _addresses(ports: Iterable[int]) -> str:
    return json.dumps([f"127.0.0.1:{port}" for port in ports])

"""One project of tests/django_packages under uvicorn, with a server and a gateway of its own."""

import importlib
import shutil
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import requests
from gateway_django import expect, sql
from gateway_stage import ENVIRONMENT, postgres, processes, start_gateway, start_server
from patroni_cluster import reserve_port

PROJECTS = Path("tests/django_packages").absolute()

#: The names of requests that must commit, in the order in which rows are compared.
GOOD = [f"good-{number}" for number in range(6)]
#: Those that must fail, with a part of their error.
BAD = {"fails-in-view": "failed on purpose", "fails-in-default": "only_once", "fails-in-stock": "only_once"}
NAMES = [*GOOD[:3], *BAD, *GOOD[3:]]

DATABASES = ("orders", "stock")


def start_databases() -> Any:
    server = start_server(postgres.temporary_directory() / "server")
    server.sql("CREATE ROLE me LOGIN PASSWORD 'secret'", *(f"CREATE DATABASE {name} OWNER me" for name in DATABASES))
    return server


class Site:
    def __init__(self, project: str, command: str, logs: Path) -> None:
        self.logs = logs / project
        self.logs.mkdir(parents=True, exist_ok=True)
        #: How many requests have got the right answer.
        self.answered = 0
        self.server = start_databases()
        # It is in participant-sdk/django/tests, which must be in PYTHONPATH, and has no types.
        self.stalls = importlib.import_module("stalls").Stalls(self.server.port)
        urls = {name: self.stalls.urls[name] for name in DATABASES}
        gateway = start_gateway(command, urls["orders"], urls, "--set=timeout_default=5min", "--set=lease=1min")
        settings = {
            "DJANGO_SETTINGS_MODULE": f"{project}.settings",
            "GATEWAY_PORT": str(gateway),
            "SERVER_PORT": str(self.server.port),
        }
        # The project writes its migrations, so it runs in a copy.
        copy = shutil.copytree(PROJECTS, postgres.temporary_directory() / "projects")
        self._options = {"cwd": copy, "env": ENVIRONMENT | settings}
        processes.run([sys.executable, "-m", "django", "shell", "-c", f"import {project}.prepare"], **self._options)

        port = reserve_port()
        self._url = f"http://127.0.0.1:{port}"
        log = self.start("web", f"uvicorn --port {port} --lifespan off --factory django.core.asgi:get_asgi_application")
        processes.wait_until(lambda: self._url in log.read_text(), f"uvicorn does not listen: see {log}")

    def start(self, name: str, module_and_arguments: str) -> Path:
        """Starts a process of the project, and returns the file with its output."""
        log = self.logs / f"{name}.log"
        with log.open("w") as output:
            arguments = [sys.executable, "-m", *module_and_arguments.split()]
            processes.start(arguments, stdout=output, stderr=output, **self._options)
        return log

    def post(self, path: str, **options: Any) -> requests.Response:
        with requests.Session() as browser:
            browser.trust_env = False
            return browser.post(f"{self._url}/{path}", allow_redirects=False, timeout=300, **options)

    def send_all(self, request: Callable[[str], requests.Response], success: int, at_once: int = 3) -> None:
        """Sends a request for each name while prepared branches commit late, and checks the answers."""
        late_before = self.stalls.late.total()
        with self.stalls.delayed(orders=0.5, stock=0.5), ThreadPoolExecutor(at_once) as pool:
            answers = dict(zip(NAMES, pool.map(request, NAMES), strict=True))
        for name, answer in answers.items():
            if answer.status_code != (500 if name in BAD else success) or BAD.get(name, "") not in answer.text:
                sys.exit(f"{name} at {answer.url} got {answer.status_code}: {answer.text[:2000]}\nSee {self.logs}")
        processes.wait_until(lambda: not self.server.sql("TABLE pg_prepared_xacts"), "a branch stays prepared")
        expect("each commit was delayed", self.stalls.late.total() - late_before >= len(GOOD), True)
        self.answered += len(answers)

    def rows(self, database: str, query: str) -> list[str]:
        return sql(self.server, database, query)

    def expect_rows(self, database: str, query: str, expected: list[str]) -> None:
        expect(f"{query} in {database}", self.rows(database, query), sorted(expected))

"""One project of tests/django_packages under uvicorn, with a server and a gateway of its own."""

import shutil
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import requests
from kit import INHERITED, LateCommits, Process, Shop, expect, free_port, run, start, temporary_directory
from kit.runs import emptied

PROJECTS = Path("tests/django_packages").absolute()

#: The names of requests that must commit, in the order in which rows are compared.
GOOD = [f"good-{number}" for number in range(6)]
#: The names of requests that must fail, each with a part of its error message.
BAD = {"fails-in-view": "failed on purpose", "fails-in-default": "only_once", "fails-in-stock": "only_once"}
NAMES = [*GOOD[:3], *BAD, *GOOD[3:]]

DATABASES = ("orders", "stock")


class Site:
    def __init__(self, project: str, logs: Path) -> None:
        self.logs = emptied(logs / project)
        #: How many requests have got the right answer.
        self.answered = 0
        self.shop = Shop(*DATABASES)
        self.rows, self.commits = self.shop.rows, LateCommits(self.shop.proxy, DATABASES)
        gateway = self.shop.start_gateway("--set=timeout_default=5min", "--set=lease=1min")
        settings = {
            "DJANGO_SETTINGS_MODULE": f"{project}.settings",
            "GATEWAY_PORT": str(gateway.port),
            "SERVER_PORT": str(self.shop.server.port),
        }
        # The project writes its migrations, so it runs in a copy.
        copy = shutil.copytree(PROJECTS, temporary_directory() / "projects")
        self._options: dict[str, Any] = {"cwd": copy, "env": INHERITED | settings}
        run([sys.executable, "-m", "django", "shell", "-c", f"import {project}.prepare"], **self._options)

        port = free_port()
        self._url = f"http://127.0.0.1:{port}"
        web = f"uvicorn --port {port} --lifespan off --factory django.core.asgi:get_asgi_application"
        self.start("web", web, ready=self._url)

    def start(self, name: str, module_and_arguments: str, ready: str | None = None) -> Process:
        """Starts a process of the project, and waits until it prints the text `ready`."""
        command = [sys.executable, "-m", *module_and_arguments.split()]
        return start(command, self.logs / f"{name}.log", ready=ready, **self._options)

    def post(self, path: str, **options: Any) -> requests.Response:
        with requests.Session() as browser:
            browser.trust_env = False
            return browser.post(f"{self._url}/{path}", allow_redirects=False, timeout=300, **options)

    def send_all(self, request: Callable[[str], requests.Response], success: int, at_once: int = 3) -> None:
        """Sends a request for each name while prepared branches commit late, and checks the answers."""
        late_before = self.commits.late.total()
        with self.commits.delayed(orders=0.5, stock=0.5), ThreadPoolExecutor(at_once) as pool:
            answers = dict(zip(NAMES, pool.map(request, NAMES), strict=True))
        for name, answer in answers.items():
            if answer.status_code != (500 if name in BAD else success) or BAD.get(name, "") not in answer.text:
                sys.exit(f"{name} at {answer.url} got {answer.status_code}: {answer.text[:2000]}\nSee {self.logs}")
        self.shop.server.wait_none_prepared()
        expect("each commit was delayed", self.commits.late.total() - late_before >= len(GOOD), True)
        self.answered += len(answers)

    def expect_rows(self, database: str, query: str, expected: list[str]) -> None:
        expect(f"{query} in {database}", self.rows(database, query), sorted(expected))

"""The processes of the tests. They are stopped when the tests end."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import requests
from gateway_stage import ENVIRONMENT, processes

PACTUM = os.environ["PACTUM"]
DATABASES = "shop", "stock", "plain", "north", "south"


def url_of(port: int, database: str) -> str:
    return f"postgres://me:secret@127.0.0.1:{port}/{database}"


def start_command(arguments: list[str], environment: dict[str, str], log: Path | None = None) -> tuple[Any, Any]:
    """Returns the process, and its addresses. `log` gets its stderr."""
    command = [PACTUM, *arguments, "-o", "json", "--listen=127.0.0.1:0"]
    stderr = log and processes.cleanup.enter_context(log.open("w"))
    process = processes.start(command, env=environment, stdout=subprocess.PIPE, stderr=stderr)
    return process, json.loads(process.stdout.readline())


def start_gateway_of(coordinator: str, database: str, environment: dict[str, str], log: Path | None = None) -> str:
    """Starts a gateway without a coordinator inside, and returns its URL for the database at this URL."""
    name = database.rpartition("/")[2]
    options = [f"--coordinator={coordinator}", f"--database={name}={database}", "--monitor-listen=127.0.0.1:0"]
    _, addresses = start_command(["gateway", *options], environment, log)
    return url_of(int(addresses["clients"].rpartition(":")[2]), name)


def start_service(*arguments: object) -> str:
    """Starts `service.py`, and returns its URL."""
    command = [sys.executable, "-B", Path(__file__).with_name("service.py"), *map(str, arguments)]
    process = processes.start(command, env=ENVIRONMENT, stdout=subprocess.PIPE)
    return f"http://127.0.0.1:{int(process.stdout.readline())}"


class Coordinator:
    def __init__(self, environment: dict[str, str], log: Path | None = None) -> None:
        arguments = ["serve", "--log=memory:", "--admin-listen=127.0.0.1:0"]
        self.process, addresses = start_command(arguments, environment, log)
        self.url: str = addresses["public"]

    def call(self, name: str, headers: dict[str, str] | None = None, **body: object) -> Any:
        response = requests.post(f"{self.url}/v1/{name}", json=body, headers=headers, timeout=processes.LIMIT)
        response.raise_for_status()
        return response.json()

"""The clients, and their drivers as processes."""

import fcntl
import json
import os
import socket
import subprocess
import time
from functools import cache
from http.client import HTTPConnection
from pathlib import Path

from gateway_stage import ENVIRONMENT, processes

HERE = Path(__file__).resolve().parent

#: The variants of each client. CI runs the first variant of each package.
PACKAGES = {
    "sqlalchemy": ["sync", "async"],
    "go": ["gorm", "pgx", "sql"],
    "node": ["knex", "drizzle", "pg"],
    "spring": ["jpa", "jdbc"],
}
CLIENTS = PACKAGES | {"rails": ["default"], "laravel": ["default"]}

#: In seconds. On a busy machine, Spring needs more than a minute.
START_WITHIN = 300


def task(client, *arguments):
    return [HERE / client / "tasks", *arguments]


@cache
def built(client):
    """Builds a client's driver, and returns its folder."""
    folder = Path(os.environ["CLIENT_BUILDS"], client)
    folder.mkdir(parents=True, exist_ok=True)
    with folder.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        processes.run(task(client, "build", folder), env=ENVIRONMENT)
    return folder


class Failed(Exception):
    """The steps have ended with an error."""

    def __init__(self, answer):
        super().__init__(answer["error"])
        self.notes, self.receipt = answer["notes"] or [], answer.get("receipt")


class Driver:
    """A running driver. `name` is a client and its variant, as in `go:gorm`."""

    def __init__(self, name, stage, port=None, **variables):
        self.name = name
        self.client, self.variant = name.split(":")

        # While this socket is bound, Linux gives its port to no other. The driver can still listen there.
        self.reservation = socket.socket()
        self.reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.reservation.bind(("127.0.0.1", 0))
        self.port = self.reservation.getsockname()[1]
        self.url = f"http://127.0.0.1:{self.port}"

        environment = ENVIRONMENT | {
            "PORT": str(self.port),
            "GATEWAY_PORT": str(port or stage.balancer.port),
            "CERTIFICATE": str(stage.folder / "cert.pem"),
            "ORDERS": "orders",
            "STOCK": "stock",
        }
        command = task(self.client, "start", built(self.client), self.variant)
        self.process = processes.start(command, env=environment | variables, stdin=subprocess.DEVNULL)
        until = time.monotonic() + START_WITHIN
        while not self.is_listening():
            assert time.monotonic() < until, f"the driver {name} does not start"
            time.sleep(0.05)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        processes.stop(self.process)
        self.reservation.close()

    def is_listening(self):
        assert self.process.poll() is None, f"the driver {self.name} has ended"
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def post(self, path, steps, headers=None):
        """Returns the response, with its `text`."""
        connection = HTTPConnection("127.0.0.1", self.port, timeout=120)
        try:
            connection.request("POST", path, json.dumps(steps), {"Content-Type": "application/json", **(headers or {})})
            response = connection.getresponse()
            response.text = response.read().decode()
            return response
        finally:
            connection.close()

    def run(self, *steps):
        """Returns the notes, or raises `Failed`."""
        response = self.post("/run", steps)
        assert response.status == 200, response.text
        answer = json.loads(response.text)
        if answer.get("error"):
            raise Failed(answer)
        return answer["notes"] or []

    def join(self, context, *steps):
        return self.post("/join", steps, {"pactum-context": context})

"""Builds and starts the drivers, through which the tests in this folder use each client of Pactum's gateway.

A *client* is Pactum's library for one framework or language: an installable *package*, or a helper file that users copy
(Rails and Laravel). A *driver* is a small web service that uses Pactum through one framework. A test sends it *steps*,
which are JSON instructions such as "insert a row", and the driver runs them. A *variant* of a driver is the database
library or mode that it uses.
"""

import fcntl
import json
import os
from functools import cache
from pathlib import Path

from kit import INHERITED, Process, free_port, request, run, temporary_directory

HERE = Path(__file__).resolve().parent

#: For each installable package, the variants of its driver. conftest.py says which of them CI runs.
PACKAGES = {
    "sqlalchemy": ["sync", "async"],
    "go": ["gorm", "pgx", "sql"],
    "node": ["knex", "drizzle", "pg"],
    "spring": ["jpa", "jdbc"],
}
#: The variants that can use MySQL and MariaDB.
WITH_MYSQL = ["sqlalchemy", "go:gorm", "go:sql", "node", "spring", "django"]
CLIENTS = PACKAGES | {"django": ["default"], "rails": ["default"], "laravel": ["default"]}

#: The seconds that a driver may take to start. On a busy machine, Spring needs more than a minute.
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
        run(task(client, "build", folder))
    return folder


class Failed(Exception):
    """Raised when a driver reports that one of the test's steps has failed with an error."""

    def __init__(self, answer):
        super().__init__(answer["error"])
        self.notes, self.receipt = answer["notes"] or [], answer.get("receipt")


class Driver(Process):
    """The process of a running driver. `name` has the form `client:variant`, as in `go:gorm`.

    `pools` has the database and the size of each pool that differs from the default, by its name in steps.
    """

    def __init__(self, name, stage, port=None, pools=None, **variables):
        self.client, self.variant = name.split(":")
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"

        pools = {"orders": ("orders", 8), "stock": ("stock", 8)} | (pools or {})
        environment = INHERITED | {
            "PORT": str(self.port),
            "GATEWAY_PORT": str(port or stage.balancer.port),
            "DIRECT_PORT": str(stage.server.port),
            "CERTIFICATE": str(stage.folder / "cert.pem"),
            "POOLS": " ".join(f"{pool}:{database}:{size}" for pool, (database, size) in pools.items()),
        }
        environment |= stage.driver_settings(port or stage.balancer.port)
        command = task(self.client, "start", built(self.client), self.variant)
        output = temporary_directory() / "driver.log"
        super().__init__(command, output, ready=self.port, ready_within=START_WITHIN, env=environment | variables)
        self.name = name
        self.start()

    def post(self, path, steps, headers=None):
        response = request(self.port, path, "POST", steps, headers, timeout=120)
        assert response.status, response.text
        return response

    def run(self, *steps):
        """Runs the steps in the driver, and returns the texts that they have recorded, such as those of `note` steps.

        Raises `Failed` if a step fails.
        """
        response = self.post("/run", steps)
        assert response.status == 200, response.text
        answer = json.loads(response.text)
        if answer.get("error"):
            raise Failed(answer)
        return answer["notes"] or []

    def join(self, context, *steps):
        return self.post("/join", steps, {"pactum-context": context})

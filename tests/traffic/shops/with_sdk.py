"""The web shop of the traffic tests, written with psycopg. It uses Pactum's Python SDK if COORDINATORS is set."""

import contextlib
import logging
import os
import signal
from collections.abc import Callable
from typing import Any

import requests
from psycopg_pool import ConnectionPool

import pactum

from . import actions, describe, perform
from .workers import WORKERS, serve

URLS = {name: url for name in ("orders", "stock") if (url := os.environ.get(name.upper()))}
COORDINATORS = os.environ.get("COORDINATORS")

logging.basicConfig(format="%(asctime)s %(name)s %(message)s")
pools = {name: ConnectionPool(url, min_size=WORKERS, open=True) for name, url in URLS.items()}
databases = {
    name: pactum.Postgres(name, url, pool=pools[name], one_phase=True) for name, url in URLS.items() if COORDINATORS
}
client = pactum.carry(requests.Session()) if COORDINATORS else requests.Session()


def work(mode: str, number: int, steps: str) -> None:
    with contextlib.ExitStack() as transactions:
        if mode == "atomic":
            transactions.enter_context(pactum.transaction())

        for action, name in actions(steps):
            if name not in pools:
                call("local" if mode == "local" else "joined", number, f"{action}-{name}")
            elif mode == "local":
                perform(transactions.enter_context(pools[name].connection()).execute, action, number)
            else:
                with databases[name].begin() as branch:
                    perform(branch.execute, action, number)


def call(mode: str, number: int, step: str) -> None:
    response = client.post(f"{os.environ['SERVICE']}/{mode}/{number}/{step}")
    if not response.ok:
        raise RuntimeError(response.text)


def application(request: dict[str, Any], start_response: Callable[..., object]) -> list[bytes]:
    _, mode, number, steps = request["PATH_INFO"].split("/")
    try:
        work(mode, int(number), steps)
    except Exception as error:
        start_response("504 Unknown" if isinstance(error, pactum.OutcomeUnknown) else "500 Failed", [])
        return [describe(error).encode()]

    start_response("200 OK", [])
    return []


if COORDINATORS:
    for database in databases.values():
        database.install_markers()
    connection = pactum.connect(*COORDINATORS.split(","), databases=list(databases.values()))
    # Call `close` only after SIGTERM. After SIGUSR1 the program just ends, like a web server's worker process that has
    # reached its request limit.
    if serve(pactum.WsgiMiddleware(application)) == signal.SIGTERM:
        connection.close()
else:
    serve(application)

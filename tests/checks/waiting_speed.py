"""Compares the rates of two builds of waiting_speed.rs. The arguments are the released build and the current one."""

import sys
from functools import partial

from kit import Postgres, Process, start
from kit.bench import compare, in_turns
from kit.postgres import url

ROUNDS = 31

#: For each kind of transaction, the least rate relative to the released build. The ratios vary by about 0.02.
GOALS = {"A": 0.98, "AB": 0.93, "ABA": 0.0}


def start_build(program: str, database: str, servers: list[Postgres]) -> Process:
    for server in servers:
        server.psql(f"CREATE DATABASE {database} OWNER shop")
    return start([program, *(url(server.port, database=database, user="shop") for server in servers)], talks=True)


def rate(request: str, build: Process) -> float:
    build.tell(request)
    return float(build.hear())


def main(released: str, current: str) -> bool:
    servers = [
        Postgres.empty(name, max_connections=300, max_prepared_transactions=200, shared_buffers="128MB")
        for name in ("orders", "stock")
    ]
    builds = [start_build(released, "released", servers), start_build(current, "new", servers)]

    is_met = True
    for in_flight in (1, 16, 64):
        for program, goal in GOALS.items():
            old, new = in_turns(partial(rate, f"{program} {in_flight}"), builds, ROUNDS)
            is_met &= compare(f"{program}, {in_flight} in flight", new, old, goal) >= goal
    return is_met


if __name__ == "__main__":
    sys.exit(0 if main(*sys.argv[1:]) else 1)

"""Compares the transactions per second of two builds of the benchmark waiting_speed.rs.

The arguments are the paths of the build with the released SDK and of the build with the current SDK.
"""

import sys
from functools import partial

from kit import Postgres, Process, start
from kit.bench import compare, in_turns
from kit.postgres import url

ROUNDS = 31

#: The lowest acceptable throughput of the current build, as a fraction of the released build's. A key lists the
#: databases that a transaction updates in order: "ABA" means A, then B, then A again. Measurements vary by about 0.02.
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

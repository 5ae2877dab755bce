"""Compares the rates of two builds of waiting_speed.rs. They take short turns, so that both meet the same noise."""

import statistics
import subprocess
import sys

from runbooks.servers import Server, url
from runbooks.support import processes

ROUNDS = 31

#: The least rate of each program, relative to the first build. The noise of this measurement is about 0.02.
GOALS = {"A": 0.98, "AB": 0.93, "ABA": 0.0}


def start(program: str, database: str, servers: list[Server]) -> "subprocess.Popen[str]":
    for server in servers:
        server.sql(f"CREATE DATABASE {database} OWNER shop")
    urls = [url(server).removesuffix("postgres") + database for server in servers]
    process = subprocess.Popen([program, *urls], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    return processes.cleanup.enter_context(process)


def rate(build: "subprocess.Popen[str]", request: str) -> float:
    assert build.stdin and build.stdout
    print(request, file=build.stdin, flush=True)
    return float(build.stdout.readline())


def main(released_program: str, current_program: str) -> bool:
    servers = [Server.empty(name) for name in ("orders", "stock")]
    for server in servers:
        for setting in ("max_connections = 300", "max_prepared_transactions = 200", "shared_buffers = '128MB'"):
            server.sql(f"ALTER SYSTEM SET {setting}")
        server.stop()
        server.start()
    released, current = start(released_program, "released", servers), start(current_program, "new", servers)

    is_met = True
    for in_flight in (1, 16, 64):
        for program, goal in GOALS.items():
            request = f"{program} {in_flight}"
            rounds = [(rate(released, request), rate(current, request)) for _ in range(ROUNDS)]
            low, median, high = statistics.quantiles(new / old for old, new in rounds)
            verdict = "" if median >= goal else f", misses {goal}"
            print(f"{request:7} {median:.2f} (quartiles {low:.2f} and {high:.2f}){verdict}", flush=True)
            is_met &= median >= goal
    return is_met


if __name__ == "__main__":
    with processes.cleanup:
        sys.exit(0 if main(*sys.argv[1:]) else 1)

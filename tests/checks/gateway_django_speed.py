"""Measures views under the middleware with two versions, each with its own gateway and package for Django.

Each round measures both versions, and every other round in the opposite order. The median of the rounds' ratios counts.
The versions have their own databases on one server, and the log is in the first of them.
"""

import argparse
import statistics
import subprocess
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
from gateway_stage import ENVIRONMENT, postgres, processes, say, start_gateway, start_server

CLIENT = Path(__file__).with_name("gateway_django_speed_client.py")
DATABASES = "orders", "stock"
#: So many that requests rarely wait for each other's rows.
ITEMS = 10_000
#: With a goal of 1, two equal versions would fail every other run.
AS_FAST = 0.97


@dataclass(frozen=True)
class View:
    about: str
    path: str
    #: Each request adds 1 to a row in these databases.
    changes: tuple[str, ...]
    #: The least part of the old version's rate.
    goal: float | None


VIEWS = [
    View("a view on one database", "/write/default", ("orders",), AS_FAST),
    View("a view that writes to two", "/write/default,stock", DATABASES, 0.85),
    View("a view that reads two", "/read/default,stock", (), None),
]


class Version:
    """The databases, the gateway and the client processes of one version."""

    def __init__(self, name: str, server: Any, clients: int, command: str, package: str) -> None:
        self.name = name
        self.urls = {each: f"{server.url.rpartition('/')[0]}/{name}_{each}" for each in DATABASES}
        self.changes: Counter[str] = Counter()
        for each, url in self.urls.items():
            server.sql(f"CREATE DATABASE {name}_{each}")
            with psycopg.connect(url, autocommit=True) as database:
                database.execute("CREATE TABLE shop_item (id int PRIMARY KEY, sold int) WITH (fillfactor = 50)")
                database.execute("INSERT INTO shop_item SELECT generate_series(1, %s::int), 0", [ITEMS])
                database.execute("VACUUM ANALYZE shop_item")
        port = start_gateway(command, self.urls["orders"], self.urls)
        environment = {**ENVIRONMENT, "PYTHONPATH": package, "PGPASSWORD": postgres.PASSWORD}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        self.clients = [
            processes.start([sys.executable, "-B", CLIENT, str(port), str(ITEMS), str(seed)], env=environment, **pipes)
            for seed in range(clients)
        ]
        # Otherwise an installed package would be compared with itself.
        if not all(Path(file).resolve().is_relative_to(Path(package).resolve()) for file in self._answers()):
            sys.exit(f"The package pactum_django is not in {package}.")

    def _answers(self) -> list[str]:
        answers = [client.stdout.readline().strip() for client in self.clients]
        if not all(answers):
            sys.exit(f"A client of the {self.name} version has failed.")
        return answers

    def rate(self, view: View, seconds: float) -> float:
        for client in self.clients:
            print(view.path, seconds, file=client.stdin, flush=True)
        rate = 0.0
        for requests, elapsed in map(str.split, self._answers()):
            self.changes.update(dict.fromkeys(view.changes, int(requests)))
            rate += int(requests) / float(elapsed)
        return rate

    def check_rows(self) -> None:
        for each, url in self.urls.items():
            with psycopg.connect(url) as database:
                [(sold,)] = database.execute("SELECT sum(sold) FROM shop_item")
            if sold != self.changes[each]:
                sys.exit(f"The {self.name} version has {sold} changes in {each}, after {self.changes[each]} requests.")


def compare(view: View, new: Version, old: Version, rounds: int, seconds: float) -> bool:
    """Prints the figures, and returns whether the goal is met."""
    rates: dict[Version, list[float]] = {new: [], old: []}
    # This opens the connections and fills the caches.
    for version in rates:
        version.rate(view, seconds)
    for number in range(rounds):
        for version in (new, old) if number % 2 else (old, new):
            rates[version].append(version.rate(view, seconds))
    ratios = [a / b for a, b in zip(rates[new], rates[old], strict=True)]
    ratio = statistics.median(ratios)
    medians = " and ".join(f"{statistics.median(rates[version]):.0f} ({version.name})" for version in rates)
    say(f"{view.about}: {ratio:.2f} ({min(ratios):.2f} to {max(ratios):.2f}); {medians} per second")
    if view.goal and ratio < view.goal:
        say(f"goal missed: {view.about}: {ratio:.3f} of {view.goal}")
        return False
    return True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("--new", "--old"):
        parser.add_argument(name, nargs=2, required=True, metavar=("COMMAND", "FOLDER_WITH_PACKAGE"))
    parser.add_argument("--rounds", type=int, default=41, help="for each view (default: %(default)s)")
    parser.add_argument("--seconds", type=float, default=0.5, help="for each version in a round (default: %(default)s)")
    parser.add_argument("--clients", type=int, default=4, help="processes of each version (default: %(default)s)")
    options = parser.parse_args()
    if min(options.rounds, options.seconds, options.clients) <= 0:
        parser.error("rounds, seconds and clients must be above 0")

    server = start_server(postgres.temporary_directory() / "server", max_connections=100 + 4 * options.clients)
    new = Version("new", server, options.clients, *options.new)
    old = Version("old", server, options.clients, *options.old)
    met = [compare(view, new, old, options.rounds, options.seconds) for view in VIEWS]
    processes.wait_until(lambda: not server.sql("TABLE pg_prepared_xacts"), "Branches are still prepared.")
    new.check_rows()
    old.check_rows()
    say("The rows are right.")
    if not all(met):
        sys.exit("The new version has missed a goal.")
    print(len(met))


if __name__ == "__main__":
    try:
        main()
    except processes.Failure as failure:
        sys.exit(str(failure))

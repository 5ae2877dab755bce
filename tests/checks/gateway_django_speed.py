"""Measures views under the middleware with two versions, each with its own gateway and package for Django.

The versions have their own databases on one server, and the log is in the first of them.
"""

import argparse
import sys
from collections import Counter
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from kit import ENVIRONMENT, LIMIT, PASSWORD, Gateway, Postgres, database_options, expect, say, start
from kit.bench import compare, in_turns
from kit.postgres import url

CLIENT = Path(__file__).with_name("gateway_django_speed_client.py")
DATABASES = "orders", "stock"
#: With so many items, two requests rarely wait for the same row.
ITEMS = 10_000
SCHEMA = [
    "CREATE TABLE shop_item (id int PRIMARY KEY, sold int) WITH (fillfactor = 50)",
    f"INSERT INTO shop_item SELECT generate_series(1, {ITEMS}), 0",
    "VACUUM ANALYZE shop_item",
]
#: With a goal of 1, two equal versions would fail every other run.
AS_FAST = 0.97


@dataclass(frozen=True)
class View:
    about: str
    path: str
    #: Each request adds 1 to a row in these databases.
    changes: tuple[str, ...]
    #: The least rate of the new version, relative to the old one. 0 means that the view has no goal.
    goal: float


VIEWS = [
    View("a view on one database", "/write/default", ("orders",), AS_FAST),
    View("a view that writes to two", "/write/default,stock", DATABASES, 0.85),
    View("a view that reads two", "/read/default,stock", (), 0),
]


class Version:
    """The databases, the gateway and the client processes of one version."""

    def __init__(self, name: str, server: Postgres, clients: int, command: str, package: str) -> None:
        self.name = name
        self.server, self.changes = server, Counter[str]()
        for each in DATABASES:
            server.psql(f"CREATE DATABASE {name}_{each}")
            server.psql(*SCHEMA, database=f"{name}_{each}")

        urls = {each: url(server.port, database=f"{name}_{each}") for each in DATABASES}
        gateway = Gateway(command=[command]).start(*database_options(urls | {"log": urls["orders"]}))
        environment = ENVIRONMENT | {"PYTHONPATH": package, "PGPASSWORD": PASSWORD}
        client = [sys.executable, "-B", str(CLIENT), str(gateway.port), str(ITEMS)]
        self.clients = [start([*client, str(seed)], talks=True, env=environment) for seed in range(clients)]

        # Check which package the clients have imported. With an installed one, both versions would be the same.
        if not all(Path(each.hear()).resolve().is_relative_to(Path(package).resolve()) for each in self.clients):
            sys.exit(f"The package pactum_django is not in {package}.")

    def rate(self, view: View, seconds: float) -> float:
        for client in self.clients:
            client.tell(f"{view.path} {seconds}")
        rate = 0.0
        for requests, elapsed in (client.hear(seconds + LIMIT).split() for client in self.clients):
            self.changes.update(dict.fromkeys(view.changes, int(requests)))
            rate += int(requests) / float(elapsed)
        return rate

    def check_rows(self) -> None:
        for each in DATABASES:
            sold = int(self.server.psql("SELECT sum(sold) FROM shop_item", database=f"{self.name}_{each}"))
            expect(f"the changes of the {self.name} version in {each}", sold, self.changes[each])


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

    server = Postgres.on_disk(max_connections=100 + 4 * options.clients)
    new = Version("new", server, options.clients, *options.new)
    old = Version("old", server, options.clients, *options.old)
    met = []
    for view in VIEWS:
        # The first round opens the connections and fills the caches.
        measure = partial(Version.rate, view=view, seconds=options.seconds)
        rates = in_turns(measure, [new, old], options.rounds, warm_up=1)
        met.append(compare(f"{view.about}, new to old", rates[0], rates[1], view.goal) >= view.goal)

    server.wait_none_prepared()
    new.check_rows()
    old.check_rows()
    say("The rows are right.")
    if not all(met):
        sys.exit("The new version has missed a goal.")
    print(len(met))


if __name__ == "__main__":
    main()

"""Times each feature of the SDK beside what an application would do without Pactum.

The plain counterpart commits its databases one after the other, which is not atomic. The program starts a temporary
server and a coordinator. It needs psycopg_pool, PostgreSQL's server programs, and the command `pactum`.
"""

import argparse
import itertools
import sys
import time
import uuid
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from psycopg import Connection
from psycopg_pool import ConnectionPool

import pactum

sys.path.append(str(Path(__file__).resolve().parents[3] / "tests/python"))

from kit import Coordinator, Shop, expect, run, side_by_side, temporary_directory  # noqa: E402
from kit.bench import compare, in_turns  # noqa: E402

IN_FLIGHT = 4
FEATURES = ("block", "service", "key", "outbox", "lock", "snapshot", "store")
#: The transactions of one client in a round, for each size.
TIMES = {1: 10, 1000: 1}

TABLES = "CREATE TABLE notes (n int); CREATE TABLE messages (id bigserial PRIMARY KEY, topic text, body bytea); "
TABLES += "CREATE TABLE keys (key text PRIMARY KEY, result text)"


@dataclass(frozen=True)
class Case:
    """What one transaction does. `size` counts its messages, locks or changes to the store, or else its statements."""

    feature: str
    databases: int
    size: int

    def work(self, connection: Connection[Any]) -> None:
        each = 1 if self.feature in ("outbox", "lock", "store") else -(-self.size // self.databases)
        for _ in range(each):
            connection.execute("SELECT 1" if self.feature == "snapshot" else "INSERT INTO notes VALUES (1)")

    def lock(self, connection: Connection[Any]) -> None:
        for _ in range(self.size * (self.feature == "lock")):
            connection.execute("SELECT pg_advisory_xact_lock((random() * 1e18)::int8)")


class Memory:
    """The hooks of a store that keeps its changes in memory."""

    def __init__(self) -> None:
        self.staged: dict[str, list[int]] = {}

    def prepare(self, id: str, changes: list[int]) -> None:
        self.staged[id] = changes

    def commit(self, id: str) -> None:
        self.staged.pop(id, None)

    abort = commit

    def recover(self) -> list[str]:
        return list(self.staged)


def plain(case: Case, pools: list[ConnectionPool[Any]]) -> None:
    with ExitStack() as stack:
        first, *others = (stack.enter_context(pool.connection()) for pool in pools[: case.databases])
        case.lock(first)
        for _ in range(case.size * (case.feature == "outbox")):
            first.execute("INSERT INTO messages (topic, body) VALUES ('sold', 'lamp')")
        if case.feature == "key":
            key = uuid.uuid4().hex
            first.execute("INSERT INTO keys VALUES (%s) ON CONFLICT DO NOTHING", [key])
            first.execute("UPDATE keys SET result = 'sold' WHERE key = %s", [key])
        for connection in (first, *others):
            case.work(connection)


def with_pactum(case: Case, databases: list[pactum.Postgres], store: pactum.Store[int]) -> None:
    first, *others = databases[: case.databases]

    def work() -> None:
        with first.begin() as connection:
            case.lock(connection)
            for _ in range(case.size * (case.feature == "outbox")):
                connection.execute("SELECT pactum_participant.publish('events', 'sold', 'lamp')")
            case.work(connection)
        for change in range(case.size * (case.feature == "store")):
            store.add(change)
        for database in others:
            if case.feature == "service":
                call(case, database)
            else:
                with database.begin() as connection:
                    case.work(connection)

    if case.feature == "snapshot":
        with pactum.snapshot(first, *others) as connections:
            for connection in connections:
                case.work(connection)
    elif case.feature == "key":
        pactum.idempotent(first, work, scope="shop", key=uuid.uuid4().hex, request="lamp")
    else:
        with pactum.transaction():
            work()


def call(case: Case, database: pactum.Postgres) -> None:
    """Works as a called service does. The call has no transport."""
    caller = pactum.current()
    assert caller
    context = pactum.Context.parse(caller.header())
    with database.begin(context) as connection:
        case.work(connection)
    caller.record(value for _, value in context.response_headers())


def rate(times: int, transaction: Callable[[], None]) -> float:
    began = time.monotonic()
    side_by_side(IN_FLIGHT, lambda _: transaction(), range(IN_FLIGHT * times))
    return IN_FLIGHT * times / (time.monotonic() - began)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pactum", default="pactum", help="the command pactum")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()

    shop = Shop("log", *(f"database_{number}" for number in range(8)), on_disk=True)
    names = shop.databases[1:]
    for name in names:
        shop.rows(name, TABLES)
    run([options.pactum, "outbox", "install", "--keys", "--database", shop.url(names[0])])
    coordinator = Coordinator(temporary_directory() / "coordinator.log", [options.pactum])
    coordinator.start(f"--log={shop.url('log')}")

    with ExitStack() as stack:
        pools = [stack.enter_context(ConnectionPool(shop.url(name), min_size=IN_FLIGHT)) for name in names]
        databases = [pactum.Postgres(name, shop.url(name), pool=pool) for name, pool in zip(names, pools, strict=True)]
        store: pactum.Store[int] = pactum.Store("memory", Memory())
        stack.enter_context(pactum.connect(coordinator.url, databases=[*databases, store]))

        for case in itertools.starmap(Case, itertools.product(FEATURES, (2, 8), TIMES)):
            sides = [partial(with_pactum, case, databases, store), partial(plain, case, pools)]
            ours, theirs = in_turns(partial(rate, TIMES[case.size]), sides, options.rounds, warm_up=1)
            compare(f"{case.feature}, {case.databases} databases, size {case.size}", ours, theirs)

    counts = [shop.rows(name, "SELECT count(*) FROM notes") for name in names[:2]]
    expect("the rows in the first two databases", *counts)


if __name__ == "__main__":
    main()

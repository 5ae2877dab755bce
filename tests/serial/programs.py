"""Generates random transactions, called *programs*, for the serializability tests.

A program reads and increments *items*, which are counters in three databases. Before it reads an item, it takes the
lock that protects the item, which may be in another database. So if all data were in one database, the programs would
be serializable. A *round* is a group of programs that run at the same time.
"""

import itertools
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from random import Random
from typing import Literal, NamedTuple

DATABASES = ("orders", "stock", "audit")

TABLES = (
    "CREATE TABLE counters (id bigint PRIMARY KEY, value bigint)",
    "CREATE TABLE tickets (id bigint, value bigint)",
)


@dataclass(frozen=True)
class Item:
    """A number that programs read and then increment.

    In the table `counters`, it is the value of one row. In the table `tickets`, it is the count of rows with this id,
    and a program increments it by inserting a row.
    """

    database: str
    id: int
    table: str

    def read(self) -> str:
        return f"SELECT {'value' if self.table == 'counters' else 'count(*)'} FROM {self.table} WHERE id = {self.id}"

    def write(self, read: str) -> str:
        if self.table == "counters":
            return f"UPDATE counters SET value = {read} + 1 WHERE id = {self.id}"
        return f"INSERT INTO tickets VALUES ({self.id}, {read} + 1)"

    def increment(self) -> str:
        """Reads and writes in one statement, so that the program needs no result."""
        if self.table == "counters":
            return self.write("value")
        return f"INSERT INTO tickets SELECT {self.id}, count(*) + 1 FROM tickets WHERE id = {self.id}"

    def rows_after(self, writes: int) -> list[int]:
        return [writes] if self.table == "counters" else list(range(1, writes + 1))


@dataclass(frozen=True)
class Lock:
    """A lock in one database that protects `items`, one in each database. Any one of `statements` takes the lock."""

    database: str
    id: int
    statements: tuple[str, ...]
    items: tuple[Item, ...]


class Action(NamedTuple):
    """One SQL statement of a program. The kind `glance` is a query that needs no lock, and whose result is ignored."""

    kind: Literal["lock", "read", "write", "glance"]
    database: str
    sql: str
    item: Item | None = None

    def counts_rows(self) -> bool:
        """Whether this write depends on rows that it does not lock.

        A store must not get such a write. It would run it on its own pool, where Pactum cannot make it wait for the
        lock's previous holder: see docs/start/exceptions.md.
        """
        return self.item is not None and self.item.table == "tickets" and self.sql == self.item.increment()


@dataclass(frozen=True)
class Program:
    actions: Sequence[Action]
    #: The database in which the program uses an isolation level above READ COMMITTED, if any. The program uses that
    #: database only after it has taken its last lock, so that its snapshot there is not outdated.
    isolated: str | None
    gives_up: bool

    def items(self, kind: str) -> list[Item]:
        return [action.item for action in self.actions if action.item and action.kind == kind]


def draw_locks(dice: Random, first_id: int, mariadb: Collection[str]) -> list[Lock]:
    """Generates random locks for one round. Programs that take them in the order of the list cannot deadlock."""
    ids, locks = itertools.count(first_id), []
    for database in dice.choices(DATABASES, k=dice.randint(1, 3)):
        key = next(ids)
        statements: tuple[str, ...] = (f"SELECT pg_advisory_xact_lock({key})",)
        if database in mariadb or dice.random() < 0.6:
            row = f"WHERE id = {key}"
            statements = (f"SELECT 1 FROM counters {row} FOR UPDATE", f"UPDATE counters SET value = value + 1 {row}")

        items = tuple(Item(name, next(ids), dice.choice(("counters", "tickets"))) for name in DATABASES)
        locks.append(Lock(database, key, statements, items))
    return locks


def draw_program(dice: Random, locks: Sequence[Lock], mariadb: Collection[str]) -> Program:
    """Generates a random program that takes some of the locks, in the given order."""
    ahead = [lock for lock in locks if dice.random() < 0.7] or [dice.choice(locks)]
    unlocked = [name for name in DATABASES if all(lock.database != name for lock in ahead)]
    isolated = dice.choice(unlocked) if unlocked and dice.random() < 0.2 else None

    actions: list[Action] = []
    needs_results = dice.random() < 0.7
    glanced = dice.sample(DATABASES, dice.randint(0, 2) * needs_results)
    waiting = [Action("glance", name, "SELECT count(*) FROM counters") for name in glanced]
    while ahead or waiting:
        # Above READ COMMITTED, the first query fixes the transaction's snapshot. So while locks remain to be taken, do
        # not use a database with such a level: the database `isolated`, or MariaDB with its default level.
        allowed = [each for each in waiting if not (ahead and each.database in (*mariadb, isolated))]
        if ahead and (not allowed or dice.random() < 0.4):
            lock = ahead.pop(0)
            actions.append(Action("lock", lock.database, dice.choice(lock.statements)))
            items = dice.sample(lock.items, dice.randint(1, 3))
            if needs_results:
                waiting += [Action("read", item.database, item.read(), item) for item in items]
            else:
                waiting += [Action("write", item.database, item.increment(), item) for item in items]
            continue

        action = dice.choice(allowed)
        waiting.remove(action)
        if action.item and action.kind == "read" and dice.random() < 0.85:
            place = sum(earlier.kind == "read" for earlier in actions)
            waiting.append(action._replace(kind="write", sql=action.item.write(f"{{{place}}}")))
        actions.append(action)

    return Program(actions, isolated, gives_up=dice.random() < 0.04)

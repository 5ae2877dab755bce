"""Draws random programs. Each locks an item before it reads it, so in one database they would be serializable."""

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
    """A counter, or a series of numbered tickets. A program reads the value, and writes the next value."""

    database: str
    id: int
    table: str

    def read(self) -> str:
        return f"SELECT {'value' if self.table == 'counters' else 'count(*)'} FROM {self.table} WHERE id = {self.id}"

    def write(self, read: str) -> str:
        if self.table == "counters":
            return f"UPDATE counters SET value = {read} + 1 WHERE id = {self.id}"
        return f"INSERT INTO tickets VALUES ({self.id}, {read} + 1)"

    def rows_after(self, writes: int) -> list[int]:
        return [writes] if self.table == "counters" else list(range(1, writes + 1))


@dataclass(frozen=True)
class Lock:
    """A lock that guards an item in each database. Each of the statements takes the lock."""

    database: str
    id: int
    statements: tuple[str, ...]
    items: tuple[Item, ...]


class Action(NamedTuple):
    """A statement. A `glance` is a query without a lock, whose result the program ignores."""

    kind: Literal["lock", "read", "write", "glance"]
    database: str
    sql: str
    item: Item | None = None


@dataclass(frozen=True)
class Program:
    actions: Sequence[Action]
    #: A database that the program uses only after its last lock, so that every isolation level is safe there.
    isolated: str | None
    gives_up: bool

    def items(self, kind: str) -> list[Item]:
        return [action.item for action in self.actions if action.item and action.kind == kind]


def draw_locks(dice: Random, first_id: int, mariadb: Collection[str]) -> list[Lock]:
    """Draws the locks of a round. Programs that take the locks in this order cannot deadlock."""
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
    """Draws a program that takes some of the locks, in the given order."""
    ahead = [lock for lock in locks if dice.random() < 0.7] or [dice.choice(locks)]
    unlocked = [name for name in DATABASES if all(lock.database != name for lock in ahead)]
    isolated = dice.choice(unlocked) if unlocked and dice.random() < 0.2 else None

    actions: list[Action] = []
    glanced = dice.sample(DATABASES, dice.randint(0, 2))
    waiting = [Action("glance", name, "SELECT count(*) FROM counters") for name in glanced]
    while ahead or waiting:
        # Above READ COMMITTED, the first query fixes the snapshot. So use such a database only after the last lock.
        allowed = [each for each in waiting if not (ahead and each.database in (*mariadb, isolated))]
        if ahead and (not allowed or dice.random() < 0.4):
            lock = ahead.pop(0)
            actions.append(Action("lock", lock.database, dice.choice(lock.statements)))
            items = dice.sample(lock.items, dice.randint(1, 3))
            waiting += [Action("read", item.database, item.read(), item) for item in items]
            continue

        action = dice.choice(allowed)
        waiting.remove(action)
        if action.item and action.kind == "read" and dice.random() < 0.85:
            place = sum(earlier.kind == "read" for earlier in actions)
            waiting.append(action._replace(kind="write", sql=action.item.write(f"{{{place}}}")))
        actions.append(action)

    return Program(actions, isolated, gives_up=dice.random() < 0.04)

"""The steps that a driver runs. README.md describes them."""

import pytest
from clients import Failed

DATABASES = ("orders", "stock")
each_database = pytest.mark.parametrize("db", DATABASES)

RAISE = {"op": "raise"}


def fails(pattern=None):
    return pytest.raises(Failed, match=pattern)


def other(db):
    return "stock" if db == "orders" else "orders"


def atomic(*steps, **options):
    return {"op": "atomic", "steps": steps, **options}


def transaction(db, *steps):
    return {"op": "transaction", "db": db, "steps": steps}


def write(db, n):
    return {"op": "write", "db": db, "n": n}


def both(n):
    """Writes to both databases. An ORM may delay that until the commit."""
    return [write(db, n) for db in DATABASES]


def sql(db, text):
    return {"op": "sql", "db": db, "text": text}


def insert(db, n):
    """Writes with plain SQL, so that no ORM can delay the write."""
    return sql(db, f"INSERT INTO notes (n) VALUES ({n})")


def both_now(n):
    """Writes to both databases at once. `orders` comes first, so it becomes the transaction's root."""
    return [insert(db, n) for db in DATABASES]


def lock(db):
    return sql(db, "UPDATE locks SET n = 0")


def next_number(db):
    """Inserts the count of rows plus 1. If the count misses a row, the number is a duplicate, and the commit fails."""
    return sql(db, "INSERT INTO notes (n) SELECT count(*) + 1 FROM notes")


def conflict(db, times):
    """A statement that raises a serialization failure the first `times` times that it runs in a test."""
    return sql(db, f"SELECT conflict({times})")


def note(text):
    return {"op": "note", "text": text}


def caught(*steps):
    return {"op": "try", "steps": steps}


def hook(*steps):
    return {"op": "hook", "steps": steps}


def call(url, *steps):
    return {"op": "call", "url": url, "steps": steps}


def repeat(n, *steps):
    return {"op": "repeat", "n": n, "steps": steps}

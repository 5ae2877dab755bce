"""Functions that build the steps of a test. README.md describes each kind of step.

A *driver* is a small web service that uses Pactum through one framework. A test sends it *steps*, which are JSON
instructions such as "insert a row", and the driver runs them. The steps work in two databases, `orders` and `stock`,
and insert numbers into the table `notes` of each.
"""

import pytest
from clients import Failed

DATABASES = ("orders", "stock")
each_database = pytest.mark.parametrize("db", DATABASES)

#: Those of them that the command line has put in MySQL or MariaDB.
IN_MYSQL = []

RAISE = {"op": "raise"}


def fails(pattern=None):
    return pytest.raises(Failed, match=pattern)


def other(db):
    return "stock" if db == "orders" else "orders"


def atomic(*steps, **options):
    return {"op": "atomic", "steps": steps, **options}


def once(*steps):
    """Returns a step that runs a transaction in the form that the package's README teaches."""
    return {"op": "once", "steps": steps}


def transaction(db, *steps):
    return {"op": "transaction", "db": db, "steps": steps}


def plain(db, *steps):
    """Returns a step that runs the framework's own transaction without Pactum."""
    return {"op": "plain", "db": db, "steps": steps}


def helper(db, *steps, **options):
    """Returns a step that runs the framework's own transaction, as code does that knows nothing of Pactum."""
    return {"op": "helper", "db": db, "steps": steps, **options}


def together(*steps, n=1):
    """Returns a step that runs `n` copies of each step at the same time."""
    return {"op": "together", "n": n, "steps": steps}


def write(db, n):
    return {"op": "write", "db": db, "n": n}


def both(n):
    """Returns steps that insert `n` into both databases in the framework's usual way. An ORM may delay the inserts."""
    return [write(db, n) for db in DATABASES]


def sql(db, text):
    return {"op": "sql", "db": db, "text": text}


def insert(db, n):
    """Returns a step that inserts `n` with plain SQL, so that no ORM can delay the insert."""
    return sql(db, f"INSERT INTO notes (n) VALUES ({n})")


def both_now(n):
    """Returns steps that insert `n` into both databases with plain SQL, which no ORM delays.

    `orders` is used first, so its connection is the *root*: the one whose COMMIT commits the whole transaction.
    """
    return [insert(db, n) for db in DATABASES]


def lock(db):
    return sql(db, "UPDATE locks SET n = 0")


def next_number(db):
    """Returns a step that counts the rows of `notes`, and inserts that count plus 1.

    If the count misses a row, the new number is a duplicate, and a unique constraint fails the commit. That exposes an
    outdated read.
    """
    return sql(db, "CALL next_number()" if db in IN_MYSQL else "INSERT INTO notes (n) SELECT count(*) + 1 FROM notes")


def must(db, condition, source=""):
    """Returns a step that fails with `it is not so` unless the condition holds."""
    return sql(db, f"SELECT must({condition}) {source}")


def notify(db):
    """Returns a step after which PostgreSQL cannot prepare its transaction. At MySQL it does nothing."""
    return sql(db, "DO 0" if db in IN_MYSQL else "NOTIFY sold")


def conflict(db, times):
    """Returns a step that raises a serialization failure the first `times` times that it runs in a test."""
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

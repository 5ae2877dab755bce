"""The switch with which an application's tests run without a gateway."""

import re
from weakref import WeakKeyDictionary

from sqlalchemy import Engine, Pool

from .branches import DRIVERS, Branch, connect
from .errors import sqlstate

#: The form of the contexts that a gateway makes. Tests may make up others.
REAL_CONTEXT = re.compile("[0-9a-f]{32}-[0-9a-f]{32}-")

is_without_gateway = False
gateways: WeakKeyDictionary[Pool, bool] = WeakKeyDictionary()


def without_gateway(is_on: bool = True) -> None:
    """Lets sessions use PostgreSQL itself, SQLite, or a connection whose transaction a fixture rolls back.

    Such databases commit one after the other, so call it only in tests. Transactions at a gateway stay atomic.
    """
    global is_without_gateway
    is_without_gateway = is_on


def leads_to_gateway(engine: Engine) -> bool:
    def ask(branch: Branch) -> None:
        # The driver's own cursor keeps the question from tests that count their statements.
        raw = branch.connection.connection
        try:
            raw.cursor().execute("SELECT pactum.catch_up('')")
            gateways[engine.pool] = True
        except Exception as error:
            if sqlstate(error)[:2] not in ("3F", "42"):
                raise
            gateways[engine.pool] = False
        raw.rollback()

    if engine.driver in DRIVERS and engine.pool not in gateways:
        connect(engine, {}, ask).close()
    return gateways.get(engine.pool, False)

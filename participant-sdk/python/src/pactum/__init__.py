"""Commits a transaction in several databases, or in none of them.

::

    import pactum

    orders = pactum.Postgres("orders", "postgresql://me:secret@localhost/orders")
    stock = pactum.Postgres("stock", "postgresql://me:secret@localhost/stock")
    pactum.connect("http://127.0.0.1:7600", databases=[orders, stock])

    with pactum.transaction():
        with orders.begin() as order:  # an ordinary psycopg connection, in a transaction
            order.execute("INSERT INTO orders VALUES ('lamp')")
        with stock.begin() as shelf:
            shelf.execute("UPDATE items SET pieces = pieces - 1 WHERE name = 'lamp'")
    # Here both are committed.

With asyncio, write ``async with`` in both places.
"""

from ._branch import BranchWork
from ._catch_up import catch_up, catch_up_async
from ._channel import Tls
from ._client import Pactum, Transaction, connect, snapshot, transaction
from ._context import Context, current
from ._http import AsgiMiddleware, WsgiMiddleware, carry
from ._idempotency import idempotent, idempotent_async
from ._postgres import Postgres
from ._snapshot import Snapshot
from ._store import Store
from ._store_hooks import StoreHooks
from .errors import (
    Aborted,
    DatabaseBehind,
    HeuristicOutcome,
    KeyCommitted,
    KeyInUse,
    KeyReused,
    NoSnapshot,
    OutcomeUnknown,
    PactumError,
    Refused,
)

__all__ = [
    "Aborted",
    "AsgiMiddleware",
    "BranchWork",
    "Context",
    "DatabaseBehind",
    "HeuristicOutcome",
    "KeyCommitted",
    "KeyInUse",
    "KeyReused",
    "NoSnapshot",
    "OutcomeUnknown",
    "Pactum",
    "PactumError",
    "Postgres",
    "Refused",
    "Snapshot",
    "Store",
    "StoreHooks",
    "Tls",
    "Transaction",
    "WsgiMiddleware",
    "carry",
    "catch_up",
    "catch_up_async",
    "connect",
    "current",
    "idempotent",
    "idempotent_async",
    "snapshot",
    "transaction",
]

"""The switch with which an application's tests run without a gateway."""

import re

#: The form of the contexts that a gateway makes. Tests may make up others.
REAL_CONTEXT = re.compile("[0-9a-f]{32}-[0-9a-f]{32}-")

is_without_gateway = False


def without_gateway(is_on: bool = True) -> None:
    """Lets sessions use a database server itself, SQLite, or a connection whose transaction a fixture rolls back.

    Such databases commit one after the other, so call it only in tests. Transactions at a gateway stay atomic.
    """
    global is_without_gateway
    is_without_gateway = is_on

"""The shop, with the Python SDK and with Django. The same in Rust is in tests/src/traffic.rs.

A request is `POST /MODE/NUMBER/STEP,STEP`. The mode is `atomic` for a transaction of Pactum, `joined` in a called
service, or `local` for plain commits. A step is `ACTION-DATABASE`, `pause` or `nothing`. A shop that lacks the step's
database calls the service. The status is 200 after a commit, 504 if the outcome is unknown, and otherwise 500.

The environment has `WORKERS`, and the URLs `ORDERS`, `STOCK` and `SERVICE`. A shop uses Pactum only if it also gets
`COORDINATORS`, `LOG` or `GATEWAY`.
"""

import time
from collections.abc import Callable, Iterator

#: Seconds for which a caller goes on working after the called service has answered.
PAUSE = 0.25

STATEMENTS = {
    "invoice": "INSERT INTO sales SELECT %s, last FROM invoices",
    "write": "INSERT INTO sales VALUES (%s)",
    "read": "SELECT count(*) FROM sales WHERE number = %s",
}


def actions(steps: str) -> Iterator[tuple[str, str]]:
    """Yields each action with its database, and makes the pauses."""
    for step in steps.split(","):
        action, _, database = step.partition("-")
        if database:
            yield action, database
        elif action == "pause":
            time.sleep(PAUSE)


def perform(execute: Callable[..., object], action: str, number: int) -> None:
    if action == "invoice":
        execute("UPDATE invoices SET last = last + 1")
    execute(STATEMENTS[action], [number])


def describe(error: BaseException) -> str:
    """An error with its causes."""
    return f"{type(error).__name__}: {error}" + (f": {describe(error.__cause__)}" if error.__cause__ else "")

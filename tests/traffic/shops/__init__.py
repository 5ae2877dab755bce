"""The small web shop that the traffic tests send requests to, written once with the Python SDK and once with Django.

tests/src/traffic.rs has the same shop in Rust. A request is `POST /MODE/NUMBER/STEP,STEP`. The mode is `atomic` for a
new Pactum transaction, `joined` for the caller's transaction, or `local` for plain commits without Pactum. A *step* is
`pause`, `nothing`, or `ACTION-DATABASE`, such as `write-stock`. A shop without access to a step's database passes the
step to a second shop, the *service*. The status is 200 after a commit, 504 for an unknown outcome, and otherwise 500.

The environment has the number of threads in `WORKERS`, and the URLs `ORDERS`, `STOCK` and `SERVICE`. A shop uses Pactum
only if it also gets `COORDINATORS`, `LOG` or `GATEWAY`.
"""

import time
from collections.abc import Callable, Iterator

#: The length of the step `pause` in seconds. It simulates a caller that goes on working after a service has answered.
PAUSE = 0.25

STATEMENTS = {
    "invoice": "INSERT INTO sales SELECT %s, last FROM invoices",
    "write": "INSERT INTO sales VALUES (%s)",
    "read": "SELECT count(*) FROM sales WHERE number = %s",
}


def actions(steps: str) -> Iterator[tuple[str, str]]:
    """Parses a request's steps, and yields the action and the database of each.

    At the step `pause`, it sleeps instead.
    """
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
    """Returns the type and message of an error, followed by those of its causes."""
    return f"{type(error).__name__}: {error}" + (f": {describe(error.__cause__)}" if error.__cause__ else "")

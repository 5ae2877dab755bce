"""The package's exceptions, and functions that classify the errors of drivers."""

import logging

logger = logging.getLogger("pactum_sqlalchemy")

#: An attribute that marks the error of a listener or an independent engine, after the other databases have committed.
AFTER_COMMIT = "pactum_after_commit"

#: An attribute that gives an error of MySQL a SQLSTATE.
STATE = "pactum_sqlstate"

OTHER_DATABASES = (
    "Use an engine that leads to the gateway, or list it in independent=. In tests, call without_gateway()."
)


class PactumError(Exception):
    """The base of this package's errors."""


class Refused(PactumError):
    """The package was used in a way that it cannot make atomic. The message says what to do instead."""


class Aborted(PactumError):
    """The transaction was rolled back. If `is_conflict` is true, a retry can succeed."""

    def __init__(self, reason: str, is_conflict: bool = False) -> None:
        super().__init__(reason)
        self.is_conflict = is_conflict


class KeyReused(PactumError):
    """The idempotency key was already used for another request."""


class OutcomeUnknown(PactumError):
    """The transaction may have committed, so it is not safe to run it again."""

    def __init__(self, receipt: str) -> None:
        super().__init__(receipt)
        self.receipt = receipt

    def __str__(self) -> str:
        return f"the transaction may have committed: ask with outcome({self.receipt!r})"


def sqlstate(error: BaseException) -> str:
    """Returns the error's SQLSTATE, or an empty string if it has none."""
    original = getattr(error, "orig", error)
    if hasattr(original, STATE):
        return str(getattr(original, STATE))
    return getattr(original, "sqlstate", None) or getattr(original, "pgcode", None) or ""


def is_conflict(error: BaseException) -> bool:
    """Whether the error is a deadlock or a similar conflict. Nothing has committed, and another attempt can succeed."""
    if hasattr(error, AFTER_COMMIT):
        return False
    return error.is_conflict if isinstance(error, Aborted) else sqlstate(error) in ("40001", "40P01")

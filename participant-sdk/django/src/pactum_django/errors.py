"""The errors that the package adds to Django's."""

from collections.abc import Iterator
from contextlib import contextmanager

from django.db import DatabaseError, InterfaceError, OperationalError

_CONFLICTS = {"40001", "40P01"}
#: Those, and a server or gateway that is stopping or not ready.
PASSING = {*_CONFLICTS, "57P01", "57P03"}

#: What MySQL's error numbers mean, since mysqlclient reports no SQLSTATE. The last three end a connection.
_OF_MYSQL = {1213: "40001", 1020: "40001", 1402: "40000", 1180: "08007", 1053: "", 1927: "", 4031: ""}
#: The code of its other errors.
GENERAL = "HY000"


class Aborted(OperationalError):
    """The transaction cannot commit, in any database."""


class AbortedByService(Aborted):
    """A called service has answered with the header `pactum-aborted`."""

    def __init__(self, header: str) -> None:
        super().__init__(header)
        self.header = header
        self.is_conflict = header.partition(";")[0].strip() == "conflict"

    def __str__(self) -> str:
        return f"A called service has aborted the transaction: {self.header}"


class OutcomeUnknown(DatabaseError):
    """The transaction may have committed. This is no `OperationalError`, since programs often repeat after those."""

    def __init__(self, message: str, receipt: str | None = None) -> None:
        super().__init__(message)
        #: For `pactum_django.outcome`. There is none if the transaction had only one database.
        self.receipt = receipt


@contextmanager
def as_database_errors() -> Iterator[None]:
    try:
        yield
    except InterfaceError as error:
        # psycopg2 reports a closed connection so. Django's blocks clean up only after a DatabaseError.
        raise OperationalError(*error.args) from error.__cause__


def sqlstate(error: BaseException) -> str:
    """The code that the server or the gateway has sent. Empty if the connection has failed."""
    match getattr(error.__cause__, "args", ()):
        # The driver's own errors have the numbers 0 and 2000 to 2999.
        case (int(number), *_) if number > 0 and not 2000 <= number < 3000:
            return _OF_MYSQL.get(number, GENERAL)
    return getattr(getattr(error.__cause__, "diag", None), "sqlstate", None) or ""


def is_outage(error: BaseException | None) -> bool:
    """Whether the gateway names a part for which it has waited already. The words decide only how long to go on trying.

    They are needed because the drivers report no code for a failed login.
    """
    return isinstance(error, OperationalError) and " is down: " in str(error)


def is_conflict(error: BaseException | None) -> bool:
    return isinstance(error, DatabaseError) and (sqlstate(error) in _CONFLICTS or is_conflict(error.__cause__))


def may_pass(error: BaseException | None) -> bool:
    """Whether the same work may succeed in a new transaction."""
    if is_outage(error):
        return False
    if isinstance(error, AbortedByService):
        return error.is_conflict
    if isinstance(error, OperationalError | InterfaceError) and not isinstance(error, Aborted):
        return error.__cause__ is not None and sqlstate(error) in {"", *PASSING}
    return isinstance(error, DatabaseError) and may_pass(error.__cause__)

"""Keeps failures of work at one database until the next report. The coordinators count them."""

import psycopg

from ._channel import short
from .v1.reports_pb2 import FAILURE_KIND_APPLICATION, FAILURE_KIND_PACTUM, FailureKind


class Failures:
    def __init__(self) -> None:
        #: One failure that would page and one that would warn, so that frequent warnings cannot hide the other.
        self._kept: dict[bool, tuple[FailureKind, str]] = {}

    def note(self, error: BaseException | None, *, is_late: bool = False) -> None:
        """A statement or login of the application has ended, perhaps with an error of the database.

        Pactum cancels a statement at the deadline. So a failure that `is_late` is Pactum's.
        """
        if isinstance(error, psycopg.Error):
            code = error.sqlstate or ""
            # The server's message may quote the application's values.
            text = f"a statement has failed with {type(error).__name__} (SQLSTATE {code})" if code else short(error)
            kind = FAILURE_KIND_PACTUM if is_late else FAILURE_KIND_APPLICATION
            self._kept.setdefault(is_late or code.startswith("53"), (kind, text))

    def note_refusal(self, why: str) -> None:
        self._kept.setdefault(True, (FAILURE_KIND_PACTUM, why))

    @property
    def is_urgent(self) -> bool:
        return True in self._kept

    def take(self) -> list[tuple[FailureKind, str]]:
        return [failure for is_urgent in (True, False) if (failure := self._kept.pop(is_urgent, None))]

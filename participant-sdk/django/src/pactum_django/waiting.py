"""A thread that has seen any part of a transaction sees all of it in its later statements: see docs/order.md."""

import logging
import threading

from django.core.signals import request_finished, request_started
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.dispatch import Signal, receiver

from . import gateway
from .config import job_queue
from .errors import Aborted

logger = logging.getLogger("pactum_django")


class Program(threading.local):
    """A request, or a thread outside of requests."""

    def __init__(self) -> None:
        #: The databases of its statements by their aliases, the latest last.
        self.used: dict[str, BaseDatabaseWrapper] = {}
        self.is_request = False
        #: Why a wait has failed. The program may have read old rows since.
        self.behind: str | None = None

    def turn_to(self, database: BaseDatabaseWrapper, begins: bool) -> None:
        """Waits before a statement. `begins`: it is the first one of its local transaction."""
        # A worker may have read its job on a connection that Django does not know.
        if begins and not self.is_request and (queue := job_queue()) and queue != database.alias:
            unknown = [connections[queue]]
        else:
            unknown = []
        aliases = list(self.used)
        since = aliases[aliases.index(database.alias) + 1 :] if database.alias in self.used else aliases
        if seen := [*unknown, *(self.used[alias] for alias in since)]:
            # Only a rollback can succeed there.
            if gateway.status(database) == gateway.Status.FAILED:
                return
            if (answer := gateway.catch_up(database, seen)) != "ok" and not self.behind:
                logger.warning("Reads go on, and writes are refused: %s", answer)
                self.behind = answer
        self.used[database.alias] = self.used.pop(database.alias, database)

    def refusal(self) -> Aborted:
        """The error for a write while it is behind. A worker gets it once, and can then record that its job failed."""
        error = Aborted(f"This write may depend on old rows, and is rolled back: {self.behind}")
        if not self.is_request:
            self.behind = None
        return error


program = Program()


@receiver([request_started, request_finished])
def _begin_program(signal: Signal, **_: object) -> None:
    # A program may run a request itself, inside its own block.
    if not any(database.in_atomic_block for database in program.used.values()):
        program.used, program.behind = {}, None
        program.is_request = signal is request_started

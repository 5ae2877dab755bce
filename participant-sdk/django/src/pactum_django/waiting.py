"""A thread that has seen any part of a transaction sees all of it in its later statements: see docs/guides/order.md."""

import itertools
import logging
import threading
from urllib.parse import quote

from django.core.signals import request_finished, request_started
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.dispatch import Signal, receiver

from . import gateway
from .config import job_queue
from .errors import Aborted

logger = logging.getLogger("pactum_django")

#: No gateway has a name that begins so, and an unknown name stands for any database.
ANY = "*"

#: The longest list that is taken from another service.
NAMES_LENGTH_MAX = 2000

_ticks = itertools.count(1)


def name_at_gateway(database: BaseDatabaseWrapper) -> str:
    if database.vendor == "mysql":
        # Its NAME is that at its server, which other databases may have too.
        return ANY + database.alias
    given = database.settings_dict
    return str(given.get("GATEWAY", {}).get("dbname") or given["NAME"] or ANY)


class Program(threading.local):
    """A request, or a thread outside of requests."""

    def __init__(self) -> None:
        self.begin(is_request=False)

    def begin(self, is_request: bool) -> None:
        self.is_request = is_request
        #: When it last used each database, and when it last caught up there.
        self._used: dict[str, int] = {}
        self._caught_up: dict[str, int] = {}
        self._databases: dict[str, BaseDatabaseWrapper] = {}
        self._job_began = 0
        self._has_failed = False
        #: Why a wait has failed. The program may have read old rows since.
        self.behind: str | None = None

    def has_open_block(self) -> bool:
        return any(each.in_atomic_block for each in self._databases.values())

    def has_used(self, name: str) -> None:
        self._used[name] = next(_ticks)

    def turn_to(self, database: BaseDatabaseWrapper, begins: bool, waits: bool) -> None:
        """Comes before each statement. `begins`: it is the first one of its local transaction."""
        # A worker may have read its job on a connection that Django does not know.
        if begins and not self.is_request and (queue := job_queue()):
            self.has_used(name_at_gateway(connections[queue]))
        self._databases[database.alias] = database
        if not waits:
            return
        own = name_at_gateway(database)
        seen = [name for name, tick in self._used.items() if tick > self._caught_up.get(own, 0) and name != own]
        # In a failed transaction, only a rollback can succeed.
        if not seen or self.is_request and self.behind or gateway.status(database) == gateway.Status.FAILED:
            return
        answer = gateway.catch_up(database, [quote(name, "?*") for name in seen])
        if answer == "ok":
            self._caught_up[own] = next(_ticks)
        elif not self.behind:
            logger.warning("Reads go on, and writes are refused: %s", answer)
            self.behind, self._has_failed = answer, True

    def refusal(self) -> Aborted:
        """The error for a write while it is behind. A worker is told once, and may then work in other databases."""
        error = Aborted(f"This write may depend on old rows, and is rolled back: {self.behind}")
        if not self.is_request:
            self.behind = None
        return error

    def between_jobs(self) -> None:
        """The next job does not inherit a failed wait. The latest statement may have read that job."""
        if self.is_request or not self._used or self.has_open_block():
            return
        latest = max(self._used, key=self._used.__getitem__)
        self._job_began = self._used[latest]
        if self._has_failed:
            self.begin(is_request=False)
            self.has_used(latest)

    def for_service(self) -> str:
        """What this request or job has used, for a caller or a called service.

        The question mark tells a gateway that a name which it lacks is a database of another service.
        """
        used = (name for name, tick in self._used.items() if tick >= self._job_began)
        names = (name if name == ANY else quote(name.rstrip("?")) + "?" for name in used)
        return ANY if job_queue() else ",".join(sorted(set(names)))

    def hear_of_service(self, names: str | None, context: str) -> None:
        """Notes what a caller or a called service has used. Only a service with this package sends `names`."""
        if names is None:
            # At the gateway, this name stands for all databases in which the transaction has enlisted.
            names = f"{context}?"
        for name in filter(None, names.split(",")) if len(names) <= NAMES_LENGTH_MAX else [ANY]:
            self.has_used(name)

    def end_transaction(self, of_services: list[str]) -> None:
        """Replaces its context by the databases of the called services. An ended context would mean any database."""
        for context in [name for name in self._used if gateway.CONTEXT_TEXT.fullmatch(name.removesuffix("?"))]:
            tick = self._used.pop(context)
            self._used |= {f"{name}?": max(tick, self._used.get(f"{name}?", 0)) for name in of_services}


program = Program()


@receiver([request_started, request_finished])
def _begin_program(signal: Signal, **_: object) -> None:
    # A program may run a request itself, inside its own block.
    if not program.has_open_block():
        program.begin(is_request=signal is request_started)

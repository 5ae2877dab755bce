"""The base class for a transaction's work in one resource, from its start until the coordinator asks for the vote."""

from __future__ import annotations

import threading
import time
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING
from weakref import ref

from ._context import Context
from ._failure import Failure
from ._tasks import Tasks
from .errors import Aborted
from .v1.types_pb2 import Evidence

if TYPE_CHECKING:
    from ._participant import Resource


class Work[T](ABC):
    """The work of one transaction in one resource, from all of its requests in this process."""

    def __init__(self, database: Resource, context: Context) -> None:
        self.database, self._deadline = database, context._deadline
        self.id = context._id
        self._lock = threading.Lock()
        #: The tasks that were started by the requests that did this work. They are
        #: checked before the vote, because a task may still be running after its request has ended.
        self._tasks: set[Tasks] = set()
        #: The `Context` objects through which the program has done this work.
        self._users: set[ref[Context]] = set()
        #: The name under which the work's branch is prepared.
        self.name = ""
        #: Whether the coordinator has confirmed that the branch `name` is a part of the transaction.
        self.is_enlisted = False
        #: Why no more work is accepted, or None while the branch is open.
        self.failure: Failure | None = None

    @property
    def time_left(self) -> float:
        """Seconds until the transaction's deadline."""
        return max(0.0, self._deadline - time.monotonic())

    def ensure_open(self) -> None:
        """Raises if the work can no longer be committed."""
        if (failure := self.failure) is not None:
            raise Aborted(
                f"the transaction ended before the work in {self.database.name} did: {failure.problem}",
                can_retry=failure.is_conflict,
            )

    @abstractmethod
    def fail(self, cause: Failure) -> None:
        """Makes sure that the work never commits. Does not block."""

    @abstractmethod
    def stop(self, problem: str) -> Failure:
        """Makes sure that the work never commits, and interrupts it. Returns the failure to report."""

    @abstractmethod
    def prepare(self) -> Evidence | Failure:
        """Prepares the work, and returns the evidence for the yes vote, which later shows how the branch has ended.

        Returns a failure if the work itself has failed. Raises if it is not certain that the branch is prepared.
        """

    def _note_user(self, context: Context) -> None:
        """Records that this context has contributed to the work. The caller must hold the lock."""
        self._users.add(ref(context))
        if not context._is_origin:
            self._tasks.add(context._tasks)

    def _living_users(self) -> list[Context]:
        return [user for weak in self._users if (user := weak()) is not None]

    def take(self) -> T | Failure:
        """Closes the work to further changes, and returns what is needed to prepare it.

        If the work cannot be prepared, this returns the reason, and the work will never commit.
        """
        for tasks in list(self._tasks):
            for pause in tasks.pauses():
                time.sleep(pause)
            if objection := tasks.objection():
                return self.stop(objection.problem)

        with self._lock:
            is_joined = any(user._joined for user in self._living_users())
            if self.failure is None and not is_joined and (taken := self._take_if_done()) is not None:
                self.failure = Failure("commit was requested")
                return taken
        return self.stop("commit was requested before its work was done")

    @abstractmethod
    def _take_if_done(self) -> T | None:
        """Returns what is to be prepared, or None while the service is still working. The caller holds the lock."""

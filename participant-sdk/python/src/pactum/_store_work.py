"""Collects one transaction's changes for one store. They stay in memory until the coordinator asks for the vote."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

import psycopg

from ._catch_up import CatchUp
from ._context import Context
from ._control import HookError
from ._failure import Failure
from ._store_resource import StoreResource
from ._threads import complete, result_of
from ._uses import Used
from ._work import Work
from .errors import Aborted
from .v1.types_pb2 import Evidence

if TYPE_CHECKING:
    from ._participant import Participant


class Addition:
    """Stands for a running call of `add`. The transaction cannot commit until that call has returned."""

    def __init__(self, database: StoreResource) -> None:
        self.database = database


class StoreWork(Work[list[object]]):
    database: StoreResource

    def __init__(self, store: StoreResource, context: Context, participant: Participant) -> None:
        super().__init__(store, context)
        self._participant = participant
        self._changes: list[object] = []
        self._adding: set[Addition] = set()
        self._enlisting = threading.Lock()
        #: The label (the random id that identifies the store) that the store had when the branch joined the
        #: transaction.
        self._label = ""

    async def add(self, change: object, context: Context, *, in_loop: bool) -> None:
        """Adds a change. The first change also registers the store's branch with the coordinator.

        Without `in_loop`, this blocks the thread.
        """
        addition = Addition(self.database)
        context._enter(addition, self)
        try:
            # Append the change before the first wait, so that concurrent calls keep their order.
            with self._lock:
                self.ensure_open()
                self._note_user(context)
                self._adding.add(addition)
                self._changes.append(change)

            await self._join(context, in_loop=in_loop)
            self.ensure_open()
        except BaseException as error:
            failure = Failure.of("its work", error)
            self.fail(failure)
            context._fail(failure.within(self.database.name))
            raise
        finally:
            self._adding.discard(addition)
            context._open.discard(addition)

    async def _join(self, context: Context, *, in_loop: bool) -> None:
        try:
            await self.database._availability.check(in_loop=in_loop)
            if self in context._enlisted_work:
                return
            if in_loop:
                await result_of(self._participant.threads.submit(self._enlist, context))
            else:
                self._enlist(context)
        except psycopg.OperationalError as outage:
            raise Aborted(str(outage)) from None
        except HookError as error:
            raise Aborted(f"{self.database.name} is down: {error}") from error

    def _enlist(self, context: Context) -> None:
        with self._enlisting:
            if not self.database.labels:
                self.database.check()
            self._label = self._label or self.database.labels[0]
            self.ensure_open()
            if self not in context._enlisted_work:
                self._participant.enlist(self, context, may_block=True)

    def fail(self, cause: Failure) -> None:
        with self._lock:
            self.failure, self._changes = self.failure or cause, []

    def stop(self, problem: str) -> Failure:
        self.fail(Failure(problem))
        assert self.failure is not None
        return self.failure

    def _take_if_done(self) -> list[object] | None:
        if self._adding:
            return None
        changes, self._changes = self._changes, []
        return changes

    def prepare(self) -> Evidence | Failure:
        # Wait for earlier commits in the store. The transaction already holds its locks in the databases, so changes
        # reach the store in the order in which the transactions got those locks.
        if self.failure is None:
            complete(CatchUp(self.database, Used(frozenset(), has_unnamed=True), self, in_loop=False).wait())

        changes = self.take()
        return changes if isinstance(changes, Failure) else self.database.prepare(self.name, changes, self._label)

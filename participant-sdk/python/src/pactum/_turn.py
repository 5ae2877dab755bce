"""A block's place in the queue for a connection, and the waits that could never end."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import Future
from typing import TYPE_CHECKING

from ._tasks import current_task

if TYPE_CHECKING:
    from ._context import Context
    from ._local import LocalWork


def current_runner() -> object:
    """The task or thread that runs this code."""
    return current_task() or threading.current_thread()


class Turn:
    def __init__(self, around: frozenset[Turn], work: LocalWork, context: Context, *, blocks: bool) -> None:
        #: The blocks inside which this one was begun. They wait for it, so it does not wait for them.
        self.around = around
        #: Done when the block may go on. `None` if it did not have to wait.
        self.come: Future[None] | None = None
        self.context: Context | None = context
        #: Whether the block's statements follow the waiting rule.
        self.catches_up = True
        self._work: LocalWork | None = work
        self._runner = current_runner()
        self._loop = self._runner.get_loop() if isinstance(self._runner, asyncio.Task) else None
        #: Whether its wait stops an event loop.
        self.stops_loop = blocks and self._loop is not None
        #: The blocks that its own task or thread has begun inside it.
        self._inner: set[Turn] = set()
        for outer in around:
            if outer._runner is self._runner:
                outer._inner.add(self)

    @property
    def is_over(self) -> bool:
        return self._work is None

    def end(self) -> None:
        """A context variable may keep the turn, which must not keep the work."""
        self.context = self._work = self._runner = None
        for outer in self.around:
            outer._inner.discard(self)

    def waits_for_itself(self) -> str | None:
        """Says why, if that is certain. Any other wait ends at the transaction's deadline."""
        seen: set[Turn] = set()
        ahead = self._holders()
        while ahead:
            holder = ahead.pop()
            seen.add(holder)
            if self in holder._inner:
                return "it waits for a database that this code holds. Nest the blocks in the same order everywhere"
            if self.stops_loop and holder._loop is self._loop:
                return "it needs the event loop, which `with` would stop. Use `async with`"
            if holder._has_called(self):
                return "it waits for the answer to this call. End it before the call"
            for inner in list(holder._inner):
                ahead |= inner._holders() - seen
        return None

    def _holders(self) -> set[Turn]:
        work = self._work
        return work.ahead_of(self) if work else set()

    def _has_called(self, other: Turn) -> bool:
        """Each request stems from a call of the application. This block may have made all that are open."""
        context = self.context
        if context is None or context is other.context:
            return False
        return context._is_origin and set(context._callers) == {self._runner}

"""The asyncio tasks that have inherited a transaction and worked in it. Strict mode commits no half of one."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from typing import Any

from ._failure import Failure

#: How long a commit waits for them, as in the Rust SDK.
PATIENCE = 1.0
_LOOK_AGAIN = 0.002

#: Starlette runs a handler in such a task if there is a middleware. It waits there until the response is sent, which
#: is after the commit of a transaction that the middleware has begun.
_OF_STARLETTE = "starlette.middleware.base."


def current_task() -> asyncio.Task[Any] | None:
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None


class Tasks:
    """The tasks of one context. Any thread may ask about them."""

    def __init__(self) -> None:
        self._workers: set[asyncio.Task[Any]] = set()
        self._owners: set[asyncio.Task[Any] | None] = set()

    def note_owner(self) -> None:
        """The current task begins or ends the transaction or the request, so it may outlast the commit."""
        self._owners.add(current_task())

    def note_work(self) -> None:
        task = current_task()
        if task is not None and not task.get_name().startswith(_OF_STARLETTE):
            self._workers.add(task)

    def has_current(self) -> bool:
        return current_task() in self._workers - self._owners

    def pauses(self) -> Iterator[float]:
        """Yields seconds to sleep, until all have ended or the patience is over."""
        until = time.monotonic() + PATIENCE
        while time.monotonic() < until and not all(task.done() for task in self._workers - self._owners):
            yield _LOOK_AGAIN

    def objection(self) -> Failure | None:
        """Why the transaction must not commit now."""
        for task in self._workers - self._owners:
            if not task.done():
                return Failure("a task that has worked in the transaction was still running at its end: await it")
            if task.cancelled():
                return Failure("a task that has worked in the transaction was cancelled half-way")
            # Only this attribute tells that nobody has retrieved the task's exception.
            if getattr(task, "_log_traceback", False):
                return Failure("a task that has worked in the transaction has failed, and was not awaited")
        return None

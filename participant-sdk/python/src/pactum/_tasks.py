"""The tasks and threads that have worked in a transaction. No half of one commits."""

import asyncio
import threading
import time
from collections.abc import Iterator
from typing import Any

from ._failure import Failure
from ._jobs import Job, current_job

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
        #: The latest job of each thread, and of each task that has not inherited the context.
        self._jobs: dict[object, Job] = {}
        self._owners: set[object] = set()

    def note_owner(self) -> None:
        """The current task or thread begins or ends the transaction or the request, so it may outlast the commit."""
        self._owners.add(current_task() or threading.current_thread())

    def note_work(self, context: object, *, inherits: bool) -> None:
        task = current_task()
        runner = task or threading.current_thread()
        if runner in self._owners or (task is not None and task.get_name().startswith(_OF_STARLETTE)):
            return

        if task is not None and inherits:
            self._workers.add(task)
        elif job := current_job(runner, context, inherits=inherits):
            # This task or thread may be a worker that serves one transaction after the other.
            self._jobs[runner] = job

    def _other_jobs(self) -> list[Job]:
        return [job for job in list(self._jobs.values()) if job.runner not in self._owners]

    def _running(self) -> list[object]:
        tasks = (task for task in self._workers - self._owners if not task.done())
        return [*tasks, *(job.runner for job in self._other_jobs() if job.is_running())]

    def _is_busy(self, *, only_threads: bool) -> bool:
        return any(isinstance(runner, threading.Thread) or not only_threads for runner in self._running())

    def has_current(self) -> bool:
        return (current_task() or threading.current_thread()) in self._running()

    def pauses(self, *, only_threads: bool = False) -> Iterator[float]:
        """Yields seconds to sleep, until all have ended or the patience is over."""
        until = time.monotonic() + PATIENCE
        while time.monotonic() < until and self._is_busy(only_threads=only_threads):
            yield _LOOK_AGAIN

    def objection(self) -> Failure | None:
        """Why the transaction must not commit now."""
        for job in self._other_jobs():
            if job.is_running():
                return Failure("a task or thread that was given the transaction still ran at its end: wait for it")
            if job.was_cancelled():
                return Failure("a task that has worked in the transaction was cancelled half-way")

        for task in self._workers - self._owners:
            if not task.done():
                return Failure("a task that has worked in the transaction was still running at its end: await it")
            if task.cancelled():
                return Failure("a task that has worked in the transaction was cancelled half-way")
            # Only this attribute tells that nobody has retrieved the task's exception.
            if getattr(task, "_log_traceback", False):
                return Failure("a task that has worked in the transaction has failed, and was not awaited")
        return None

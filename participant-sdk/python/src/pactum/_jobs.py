"""Finds the *job* of a thread or task: the function call that it runs for a transaction.

A worker of a pool outlives its jobs, so we cannot tell from the worker's end whether a job is done. Instead, we check
whether the job's frame is still on the worker's stack.
"""

import asyncio
import inspect
import sys
import threading
from collections.abc import Iterator
from types import FrameType
from typing import Any, NamedTuple


class Job(NamedTuple):
    frame: FrameType
    runner: asyncio.Task[Any] | threading.Thread

    def is_running(self) -> bool:
        """Whether the job's function has not returned yet. This may be called from any thread."""
        if isinstance(self.runner, asyncio.Task):
            # A suspended coroutine is in the task's chain of awaits, and an executing one is on its thread's stack. The
            # chain is searched twice, because the coroutine may suspend while we search the stacks.
            coroutine = self.runner.get_coro()
            return (
                self.frame in _awaited(coroutine)
                or any(self.frame in _callers(top) for top in sys._current_frames().values())
                or self.frame in _awaited(coroutine)
            )
        return self.frame in _callers(sys._current_frames().get(self.runner.ident or 0))

    def was_cancelled(self) -> bool:
        return isinstance(self.runner, asyncio.Task) and self.runner.cancelled()


def current_job(runner: asyncio.Task[Any] | threading.Thread, context: object, *, inherits: bool) -> Job | None:
    """Returns the job: the outermost running function that was given the transaction's `context`.

    A worker's loop that takes contexts from a queue was not given one, and so does not count as a job.
    """
    found = None
    top = next(_awaited(runner.get_coro()), None) if isinstance(runner, asyncio.Task) else None
    for frame in _callers(sys._getframe()):
        module = str(frame.f_globals.get("__name__"))
        # `asyncio.to_thread` passes the context on implicitly, not as an argument. The job is then the executor's
        # innermost frame, which lasts as long as the function that it calls.
        if inherits and module == "concurrent.futures.thread":
            return Job(frame, runner)
        if not module.startswith("pactum.") and _was_given(frame, context):
            found = Job(frame, runner)
        if frame is top:
            break
    return found


def _was_given(frame: FrameType, context: object) -> bool:
    """Whether the context is an argument of the function, or a variable of its closure."""
    names, _, _, values = inspect.getargvalues(frame)
    return any(values.get(name) is context for name in (*names, *frame.f_code.co_freevars))


def _callers(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        yield frame
        frame = frame.f_back


def _awaited(coroutine: Any) -> Iterator[FrameType]:
    while (frame := getattr(coroutine, "cr_frame", None)) is not None:
        yield frame
        coroutine = coroutine.cr_await

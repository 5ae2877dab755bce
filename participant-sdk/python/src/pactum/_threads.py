"""Threads that work for others. No exception ends one, since nobody would notice that its work is left undone."""

import asyncio
import contextlib
import threading
import time
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, wait
from queue import SimpleQueue
from typing import Any, cast

from ._log import log
from .errors import PactumError

#: Keeps an exception that comes at each start from taking a processor.
_START_AGAIN = 0.25


def keep_running(name: str, work: Callable[[], None]) -> threading.Thread:
    """Starts a thread that calls `work` again after each exception, until it returns."""

    def run() -> None:
        while True:
            try:
                return work()
            except BaseException:
                # A handler may even call `sys.exit`, which would end only this thread.
                with contextlib.suppress(BaseException):
                    log.exception("the thread %s has failed, and is started again", name)
            time.sleep(_START_AGAIN)

    thread = threading.Thread(target=run, name=name, daemon=True)
    thread.start()
    return thread


async def result_of[T](work: Future[T]) -> T:
    """Waits in an event loop. If the task is cancelled, the work goes on."""
    loop = asyncio.get_running_loop()
    done: asyncio.Future[None] = loop.create_future()

    def wake(_: object) -> None:
        with contextlib.suppress(RuntimeError):  # The loop is closed.
            loop.call_soon_threadsafe(lambda: None if done.done() else done.set_result(None))

    work.add_done_callback(wake)
    await done
    return work.result()


async def is_done_within(work: Future[Any], seconds: float | None, *, in_loop: bool) -> bool:
    """Waits in an event loop, or blocks. An error of the work stays in its future."""
    if in_loop:
        waiting = asyncio.ensure_future(result_of(work))
        waiting.add_done_callback(lambda done: done.cancelled() or done.exception())
        try:
            await asyncio.wait([waiting], timeout=seconds)
        finally:
            waiting.cancel()
    else:
        wait([work], seconds)
    return work.done()


async def uninterrupted[T](step: Callable[..., Coroutine[Any, Any, T]], /, **options: Any) -> T:
    """Runs a short step to its end. If the task is cancelled meanwhile, that is raised afterwards."""
    running = asyncio.ensure_future(step(**options))
    cancelled = None
    while not running.done():
        try:
            await asyncio.wait([running])
        except asyncio.CancelledError as error:
            cancelled = error
    if cancelled is not None:
        raise cancelled from running.exception()
    return running.result()


def complete[T](work: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that blocks instead of waiting. So threads and event loops can share its code."""
    try:
        work.send(None)
    except StopIteration as done:
        return cast(T, done.value)
    raise AssertionError("it needs an event loop")


class Threads:
    """Up to `count` threads, which the end of the process does not wait for.

    It waits for those of ``ThreadPoolExecutor``. A PREPARE may wait for a standby without end.
    """

    def __init__(self, count: int, name: str) -> None:
        self._count, self._name = count, name
        self._lock = threading.Lock()
        self._threads: list[threading.Thread] = []
        self._work: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        #: What waits or runs.
        self._pending = 0
        self._closed = False

    def keep_one(self) -> None:
        """Starts a thread now. Python starts none while the program exits."""
        self.start(lambda: None)

    def submit(self, work: Callable[..., Any], *args: Any) -> Future[Any]:
        """Runs it soon."""
        future: Future[Any] = Future()

        def run() -> None:
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(work(*args))
                except BaseException as error:
                    future.set_exception(error)

        if not self.start(run):
            future.set_exception(PactumError("the connection to the coordinators was closed"))
        return future

    def start(self, work: Callable[[], None]) -> bool:
        """The same for work that has no result. Returns false if it is too late."""
        with self._lock:
            if self._closed:
                return False
            if len(self._threads) < min(self._count, self._pending + 1):
                try:
                    self._threads.append(keep_running(self._name, self._run))
                except RuntimeError:  # The system has no thread to give. An earlier one can do the work.
                    if not self._threads:
                        raise
            self._pending += 1
            self._work.put(work)
        return True

    def _run(self) -> None:
        while work := self._work.get():
            try:
                work()
            finally:
                del work  # It refers to a connection, perhaps.
                with self._lock:
                    self._pending -= 1

    def close(self, until: float) -> bool:
        """Takes no more work, and waits for the rest. Returns whether all was done in time."""
        with self._lock:
            self._closed = True
        for _ in self._threads:
            self._work.put(None)
        for thread in self._threads:
            thread.join(max(0, until - time.monotonic()))
        return not any(thread.is_alive() for thread in self._threads)

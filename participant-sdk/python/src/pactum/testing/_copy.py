"""Simulates one process that has opened the store under test.

Each such *copy* has its own threads and event loop, so that it can hang without blocking the others.
"""

import asyncio
import contextlib
import gc
import inspect
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor, wait
from typing import Any

from .._store_hooks import are_async, read_result
from .._threads import Threads
from ..errors import Refused
from ._steps import Crash, Interruption

#: A call of the store's code that takes longer than this many seconds counts as hanging.
CALL_WAIT = 30.0
_CLOSE_WAIT = 2.0

_MUST_OPEN = "`open` must return a new object with the four hooks, with new connections to the same storage"


class StoreFault(AssertionError):
    """A rule that a store breaks. The message says what happened and how to fix the store."""


def fault(found: str, cure: str) -> StoreFault:
    return StoreFault(f"{found}. To mend it: {cure}")


def ensure_ends(running: Future[Any], what: str) -> None:
    if not wait([running], CALL_WAIT).done:
        raise fault(f"{what} hangs", "it must not wait for a prepared branch, or for a lock of a crashed process")


def result(running: Future[Any], what: str, cure: str) -> Any:
    ensure_ends(running, what)
    if (error := running.exception()) is not None:
        raise fault(f"{what} has failed with {type(error).__name__}: {error}", cure) from error
    return running.result()


class _Workers(ThreadPoolExecutor):
    """Runs plain hooks, and the functions that async hooks pass to `asyncio.to_thread`.

    Unlike in a normal executor, a thread that hangs does not delay the exit of the process.
    """

    def __init__(self) -> None:
        super().__init__()
        self.threads = Threads(16, "pactum-check")
        self.watching: Callable[[], contextlib.AbstractContextManager[None]] = contextlib.nullcontext

    def submit(self, work: Callable[..., Any], /, *arguments: Any, **options: Any) -> Future[Any]:
        def run() -> Any:
            with contextlib.suppress(Crash), self.watching():
                return work(*arguments, **options)

            # Raise a fresh Crash. The traceback of the first one refers to the hook's variables, such as a cursor that
            # holds a lock, and this thread may keep its exception for a long time. A real crash would release that
            # lock.
            raise Crash

        return self.threads.submit(run)


class Copy:
    def __init__(self, open: Callable[[], object]) -> None:
        self.store: Any = None
        self._workers, self._loop = _Workers(), asyncio.new_event_loop()
        self._loop.set_default_executor(self._workers)
        threading.Thread(target=self._serve, name="pactum-check", daemon=True).start()
        try:
            self.store = result(self.run(open), "`open`", _MUST_OPEN)
            self._is_async = are_async(self.store)
        except StoreFault, Refused:
            self.__exit__()
            raise

    def _serve(self) -> None:
        with contextlib.closing(self._loop) as loop:
            loop.run_forever()
            if tasks := asyncio.all_tasks(loop):
                for task in tasks:
                    task.cancel()
                loop.run_until_complete(asyncio.wait(tasks, timeout=_CLOSE_WAIT))

    def run(self, function: Callable[..., object], *arguments: object) -> Future[Any]:
        """Starts a plain or async function on the event loop."""

        async def run() -> object:
            returned = function(*arguments)
            return await returned if inspect.isawaitable(returned) else returned

        return asyncio.run_coroutine_threadsafe(run(), self._loop)

    def start(self, hook: str, *arguments: object, interruption: Interruption | None = None) -> Future[list[str]]:
        """Starts a hook. As in the SDK, a plain hook does not run in the thread that opened the store."""
        watching = self._workers.watching = interruption.watching if interruption else contextlib.nullcontext

        async def run() -> list[str]:
            call = getattr(self.store, hook)
            with contextlib.suppress(Crash):
                if not self._is_async:
                    return await asyncio.to_thread(lambda: read_result(hook, call(*arguments)))
                with watching():
                    return read_result(hook, await call(*arguments))
            return []

        return self.run(run)

    def __enter__(self) -> Copy:
        return self

    def __exit__(self, *_: object) -> None:
        wait([self.run(self._close)], _CLOSE_WAIT)
        wait([self.run(self._drop)], _CLOSE_WAIT)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._workers.threads.close(0)

    def _close(self) -> object:
        close = getattr(self.store, "aclose", None) or getattr(self.store, "close", None)
        return close and close()

    def _drop(self) -> None:
        """Frees the store's connections and locks while its event loop still runs."""
        self.store = None
        gc.collect()

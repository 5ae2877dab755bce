"""The four hooks of a store, and how the SDK's threads call them."""

import asyncio
import inspect
import math
import time
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import Future, wait
from typing import Any, Protocol

from ._control import ANSWER_WAIT, HookError
from ._threads import Threads
from .errors import Refused

_HOOKS = ("prepare", "commit", "abort", "recover")
#: The maximum number of threads that run hooks. It is more than the SDK uses to prepare, commit and abort branches, so
#: a thread is always free for `recover`.
_THREADS_MAX = 64
_LOOK_AGAIN = 0.05


class StoreHooks[Change](Protocol):
    """The hooks that a :class:`Store` needs. Write all four with ``def``, or all with ``async def``.

    An id has at most 128 characters of ``a-z 0-9 - _ .``, so it can be a file name or a key. Hooks for different ids
    run concurrently: plain hooks in the SDK's threads, and async hooks on your event loop. A hook may raise any
    exception.
    """

    def prepare(self, id: str, changes: list[Change], /) -> object:
        """Saves the changes under ``id``, durably and without applying them. It must save an empty list too.

        Raise an exception here for any change that ``commit`` could not apply. That aborts the transaction.
        """

    def commit(self, id: str, /) -> object:
        """Applies the saved changes and removes them, durably. Does nothing if ``id`` is gone.

        The hook is repeated after an error, and two processes may run it at once. So apply and remove a change in one
        atomic step.
        """

    def abort(self, id: str, /) -> object:
        """Removes the saved changes. Does nothing if ``id`` is gone. The hook is repeated after an error."""

    def recover(self) -> Iterable[str | bytes] | Awaitable[Iterable[str | bytes]]:
        """Returns all ids that are saved, by any process. Other names among them are ignored.

        The SDK calls this hook several times for each transaction, and twice a second, so it must be cheap.
        """


def are_async(hooks: object) -> bool:
    """Returns whether the hooks are async. Raises unless all four exist and are of the same kind."""
    if isinstance(hooks, type):
        raise Refused(f"a store needs an object, and not its class: write {hooks.__name__}(...)")
    if missing := [hook for hook in _HOOKS if not callable(getattr(hooks, hook, None))]:
        raise Refused(f"a store needs four hooks, and {type(hooks).__name__} lacks {', '.join(missing)}")

    plain = [hook for hook in _HOOKS if not inspect.iscoroutinefunction(getattr(hooks, hook))]
    if 0 < len(plain) < len(_HOOKS):
        raise Refused(f"all hooks or none must be async: write {', '.join(plain)} with `async def` and without `yield`")
    return not plain


def running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def read_result(hook: str, result: Any) -> list[str]:
    """Checks a hook's result, and returns the ids if the hook is `recover`. Raises if the result is awaitable."""
    if inspect.isawaitable(result):
        if inspect.iscoroutine(result):
            result.close()
        raise TypeError("it has returned an awaitable: write the hooks with `async def`, and await each call")
    if hook != "recover":
        return []

    ids = [id.decode("latin-1") if isinstance(id, bytes) else id for id in result]
    if not all(isinstance(id, str) for id in ids):
        raise TypeError("it must return each id as str or bytes")
    return ids


class HookCaller:
    """Calls a store's hooks. The methods block, and turn any exception of a hook into `HookError`."""

    def __init__(self, hooks: StoreHooks[Any], loop: asyncio.AbstractEventLoop | None) -> None:
        self._hooks, self._loop = hooks, loop
        self._threads = Threads(_THREADS_MAX, "pactum-store")
        self._is_closed = False

    def needs_this_thread(self) -> bool:
        """Whether the hooks run on this thread's event loop, so that blocking this thread would block them too."""
        return self._loop is not None and self._loop is running_loop()

    def has_stopped(self) -> bool:
        return self._is_closed or (self._loop is not None and self._loop.is_closed())

    def close(self) -> None:
        """Refuses further calls of hooks, and makes callers stop waiting for hooks that are running."""
        self._is_closed = True
        self._threads.close(0)

    def recover(self) -> list[str]:
        return self.call("recover", seconds=ANSWER_WAIT)

    def call(self, hook: str, *arguments: object, seconds: float = math.inf) -> list[str]:
        """Calls a hook, and waits for its result.

        Calls that prepare, commit or abort a branch get no time limit. After a timeout, the next hook for the same id
        would overlap with the one that is still running.
        """
        until = time.monotonic() + seconds
        self._ensure_running()
        running = self._start(hook, lambda: getattr(self._hooks, hook)(*arguments))

        while not running.done() and not wait([running], _LOOK_AGAIN).done:
            self._ensure_running()
            if time.monotonic() > until:
                running.cancel()
                raise HookError(f"its hook `{hook}` did not answer in time")

        if running.cancelled():
            raise HookError(f"its hook `{hook}` was cancelled")
        if (error := running.exception()) is not None:
            raise HookError(f"its hook `{hook}` failed with {type(error).__name__}: {error}") from error
        return running.result()

    def _ensure_running(self) -> None:
        if self.has_stopped():
            raise HookError("its event loop, or the connection to the coordinators, was closed")

    def _start(self, hook: str, run: Callable[[], Any]) -> Future[list[str]]:
        if self._loop is None:
            return self._threads.submit(lambda: read_result(hook, run()))

        async def run_in_loop() -> list[str]:
            self._ensure_running()
            return read_result(hook, await run())

        return asyncio.run_coroutine_threadsafe(run_in_loop(), self._loop)

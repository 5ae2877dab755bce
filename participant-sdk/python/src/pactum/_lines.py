"""Lets the threads of a process, or the tasks of an event loop, pass one after the other."""

import asyncio
import os
import threading
import time
from weakref import WeakValueDictionary


class Line:
    """For threads its coroutine blocks. It exists as long as somebody refers to it."""

    def __init__(self, *, in_loop: bool) -> None:
        self._lock = asyncio.Lock() if in_loop else threading.Lock()
        #: When the first in the line last got what it had waited for, if its users note that.
        self.moved = time.monotonic()

    async def enter(self, seconds: float) -> bool:
        """Returns whether the caller has become the first within this time. It must then call `leave`."""
        if not isinstance(self._lock, asyncio.Lock):
            return self._lock.acquire(timeout=seconds)
        try:
            return await asyncio.wait_for(self._lock.acquire(), seconds)
        except TimeoutError:
            return False

    def leave(self) -> None:
        self._lock.release()


_lines: WeakValueDictionary[object, Line] = WeakValueDictionary()
_lock = threading.Lock()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_lines.clear)


def line_for(name: object, *, in_loop: bool) -> Line:
    loop = asyncio.get_running_loop() if in_loop else None
    with _lock:
        return _lines.setdefault((name, loop), Line(in_loop=in_loop))

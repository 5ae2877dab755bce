"""Stops a hook half-way, as if its process hung or crashed.

A step is a line of the user's code, or a call that this code makes. What a library does in one call counts as atomic.
"""

import contextlib
import inspect
import site
import sys
import sysconfig
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from pathlib import Path
from types import FrameType
from typing import Any

_LIBRARIES = ("<frozen", str(Path(__file__).parents[1]), sysconfig.get_path("stdlib"), *site.getsitepackages())
#: A simulated crash never happens at these calls. They release locks, which a real crash would release too.
_RELEASES = ("__exit__", "__aexit__", "__del__", "release", "close", "aclose")
#: Only this many iterations of a loop count as steps, so that a long loop does not make the test slow.
_ROUNDS_MAX = 2
#: The maximum number of steps that are counted outside the hook's own file. A library in an unusual folder looks like
#: the user's code, and must not use up the limited number of steps that the test tries.
_OTHER_STEPS_MAX = 60


class Crash(BaseException):
    """Simulates a crash. It is a `BaseException`, so that a hook's `except Exception` does not catch it."""


class Interruption:
    """Lets a hook run for `steps` steps. Then the hook crashes, or hangs until `resume` is set."""

    def __init__(self, hook: Callable[..., object], steps: int, *, crashes: bool) -> None:
        self._file = getattr(getattr(inspect.unwrap(hook), "__code__", None), "co_filename", "")
        self._steps_left, self._crashes = steps, crashes
        self._other_steps = 0
        self._rounds: Counter[object] = Counter()
        self._begun: set[FrameType] = set()
        #: The file and line at which the hook was interrupted.
        self.place: Future[str] = Future()
        self.resume = threading.Event()

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        """Counts the steps of the current thread."""
        trace, profile = sys.gettrace(), sys.getprofile()
        # Crashes happen only at calls, not at lines, because an exception at the start of a line can skip the exit of a
        # `with` block.
        if not self._crashes:
            sys.settrace(self._at_line)
        sys.setprofile(self._at_call)
        try:
            yield
        finally:
            sys.setprofile(profile)
            sys.settrace(trace)
            self._begun.clear()

    def _is_users(self, frame: FrameType) -> bool:
        return frame.f_code.co_filename == self._file or not frame.f_code.co_filename.startswith(_LIBRARIES)

    def _at_line(self, frame: FrameType, event: str, _: object) -> Any:
        if event == "line":
            self._step(frame)
        return self._at_line if self._is_users(frame) else None

    def _at_call(self, frame: FrameType, event: str, function: Any) -> None:
        if event == "c_call" and self._is_users(frame) and function.__name__ not in _RELEASES:
            self._step(frame)
        # Python reports a "call" each time that a coroutine is resumed, so count each frame only once.
        elif event == "call" and frame.f_back and self._is_users(frame.f_back) and frame not in self._begun:
            self._begun.add(frame)
            if frame.f_code.co_name not in _RELEASES:
                self._step(frame.f_back)

    def _step(self, frame: FrameType) -> None:
        instruction = frame.f_code, frame.f_lasti, frame.f_back and frame.f_back.f_lasti
        self._rounds[instruction] += 1
        if self._rounds[instruction] > _ROUNDS_MAX:
            return

        if frame.f_code.co_filename != self._file:
            self._other_steps += 1
            if self._other_steps > _OTHER_STEPS_MAX:
                return

        self._steps_left -= 1
        if self._steps_left == -1:
            self.place.set_result(f"{Path(frame.f_code.co_filename).name}:{frame.f_lineno}")
            if self._crashes:
                raise Crash
            self.resume.wait()

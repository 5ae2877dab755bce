"""Helpers with which tests wait for a condition, and fail with a message that says what they found."""

import os
import time
from collections.abc import Callable, Iterator

#: The seconds that a test waits for anything that must happen. The limit is long, because a busy machine is slow.
LIMIT = int(os.environ.get("WAIT_LIMIT", "60"))


class Failure(AssertionError):
    """A test or a check has failed. The text says what happened, or what the user must install."""


def until[T](
    what: str,
    look: Callable[[], T | None],
    is_right: Callable[[T], object] = bool,
    *,
    ignoring: type[Exception] | tuple[type[Exception], ...] = (),
    within: float = LIMIT,
    pause_max: float = 0.5,
) -> T:
    """Calls `look` until `is_right` accepts its result, and returns that result. `None` is never accepted.

    An exception of the types in `ignoring` means "not yet". The pause between two calls grows from 20 ms to
    `pause_max` seconds. After `within` seconds, this function fails and shows the last result.
    """
    deadline, pause = time.monotonic() + within, 0.02
    while True:
        try:
            if (found := look()) is not None and is_right(found):
                return found
            last: object = found
        except ignoring as error:
            last = error

        if time.monotonic() > deadline:
            raise Failure(f"waited {within} s in vain until {what}; found: {last}")
        time.sleep(pause)
        pause = min(1.5 * pause, pause_max)


def is_empty(found: object) -> bool:
    """A condition for `until` that accepts an empty result. On a timeout, `until` shows the remaining items."""
    return not found


def for_seconds(seconds: float) -> Iterator[None]:
    """Yields every 0.25 s for this many seconds, for a `for` loop that checks that something does not happen.

    On a slow machine the loop runs fewer times, but the test does not fail.
    """
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        time.sleep(0.25)
        yield


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise Failure(f"{what}: expected {expected!r}, found {found!r}")

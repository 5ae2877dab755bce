"""Runs `on_commit` hooks when the rows of their transaction are visible in all of its databases."""

import logging
import math
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

from django.db import Error, connections

from . import gateway, tenants

logger = logging.getLogger("pactum_django")

# Each has a connection while it waits. Python waits for them before it exits.
_waiters = ThreadPoolExecutor(4, "pactum-on-commit")


def when_visible(context: str, using: str, hooks: Callable[[], None]) -> None:
    """After a commit. If the gateway stops waiting, another thread goes on, so that an outage blocks no worker."""
    answer = None
    with suppress(Error):
        connections[using].ensure_connection()
        answer = gateway.call(connections[using], "catch_up", context)
    if answer == "ok":
        return hooks()

    @_in_background(context)
    def wait() -> None:
        gateway.ask_patiently("catch_up", context, using, math.inf)
        hooks()

    logger.warning("The on_commit hooks of %s wait in another thread until its rows are visible.", context)
    threading.Thread(target=tenants.carried(wait), name="pactum-on-commit", daemon=False).start()


def when_committed(context: str, using: str, hooks: Callable[[], None]) -> None:
    """Runs the hooks of a called service in another thread, if its caller commits."""
    until = time.monotonic() + int(context.rpartition("-")[2]) / 1000 + 30

    @_in_background(context)
    def wait() -> None:
        answer = gateway.outcome(context, using=using, wait=until - time.monotonic())
        if answer == "committed":
            when_visible(context, using, hooks)
        elif answer != "aborted":
            logger.error("The on_commit hooks of %s do not run: its outcome is %r.", context, answer)

    _waiters.submit(tenants.carried(wait))


@contextmanager
def _in_background(context: str) -> Iterator[None]:
    try:
        yield
    except Exception:
        logger.exception("The on_commit hooks of %s have failed.", context)
    finally:
        connections.close_all()

"""Gives a transaction a spare connection instead of a wait, once the process has used pools in a circle.

docs/reference/clients.md explains the rule, under "Pools".
"""

import threading
from collections.abc import Iterator
from concurrent.futures import Future, InvalidStateError
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from sqlalchemy import Pool, QueuePool

from .databases import Databases
from .internals import PoolQueue

#: It is set while a transaction that holds a connection takes another one.
asking: ContextVar[Databases | None] = ContextVar("pactum_asking", default=None)

lock, has_circle = threading.Lock(), threading.Event()
#: For each pool, those from which transactions have come to it.
earlier: WeakKeyDictionary[Pool, WeakSet[Pool]] = WeakKeyDictionary()
#: Each gets an entry of its pool, or None when a circle closes.
waiters: set[Future[Any]] = set()


@contextmanager
def later(held: set[Pool], wanted: Pool, databases: Databases) -> Iterator[None]:
    """Surrounds the request of a transaction for a connection, given the pools in which it has one already."""
    if (held := held - {wanted}) and not all(pool in earlier.get(wanted, ()) for pool in held):
        note_order(held, wanted)
    token = asking.set(databases if held else None)
    try:
        yield
    finally:
        asking.reset(token)


def note_order(held: set[Pool], wanted: Pool) -> None:
    with lock:
        if wanted not in earlier and isinstance(wanted, QueuePool):
            PoolQueue(wanted, take_from_full_pool)
        earlier.setdefault(wanted, WeakSet()).update(held)
        reached = list(held)
        for pool in reached:
            reached += [other for other in earlier.get(pool, ()) if other not in reached]
    if wanted in reached:
        has_circle.set()
        for waiter in list(waiters):
            with suppress(InvalidStateError):
                waiter.set_result(None)


def take_from_full_pool(queue: PoolQueue, timeout: float | None) -> Any:
    if databases := asking.get():
        if entry := queue.try_get(False) or wait(queue, timeout, databases):
            return entry
        if not has_circle.is_set():
            return queue.get(False)
        # If no spare can be opened, the server may have room only for the connections of the pool.
        with suppress(Exception):
            return queue.take_spare()
    return queue.get(True, timeout)


def wait(queue: PoolQueue, timeout: float | None, databases: Databases) -> Any:
    """Returns None at the timeout, or in a circle. Nothing can end a wait in the pool, so a helper waits there."""
    waiters.add(waiter := Future[Any]())
    try:
        if not has_circle.is_set():
            databases.start(lambda: deliver(waiter, queue.try_get(True, timeout), queue))
            databases.is_done_within(waiter, None)
            return waiter.result()
    except BaseException:
        if not waiter.cancel() and waiter.result():
            queue.give_back(waiter.result())
        raise
    finally:
        waiters.discard(waiter)


def deliver(waiter: Future[Any], entry: Any, queue: PoolQueue) -> None:
    try:
        waiter.set_result(entry)
    except InvalidStateError:
        if entry:
            queue.give_back(entry)

"""Gives a transaction a spare connection if its pool is full, and the open transactions use their pools in a circle.

docs/reference/clients.md explains the rule, under "Pools".
"""

import math
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future, InvalidStateError
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from sqlalchemy import Pool, QueuePool

from .databases import Databases
from .internals import PoolQueue

#: The pools of a transaction, in the order in which it has asked for them.
Route = list[Pool]

#: It is set while a transaction that holds a connection takes another one.
asking: ContextVar[tuple[Route, Databases] | None] = ContextVar("pactum_asking", default=None)

lock = threading.Lock()
adapted: WeakSet[Pool] = WeakSet()
#: The route of each open transaction that has several pools.
routes: WeakKeyDictionary[object, Route] = WeakKeyDictionary()
#: Each gets an entry of its pool, or None when a circle closes around its route.
waiters: dict[Future[Any], Route] = {}


@contextmanager
def later(transaction: object, held: Route, wanted: Pool, databases: Databases) -> Iterator[None]:
    """Surrounds the request of a transaction for a connection, given the pools in which it has one already."""
    route = [*(pool for pool in held if pool is not wanted), wanted]
    if route[1:]:
        note_route(transaction, route)
    token = asking.set((route, databases) if route[1:] else None)
    try:
        yield
    finally:
        asking.reset(token)


def note_route(transaction: object, route: Route) -> None:
    with lock:
        if (wanted := route[-1]) not in adapted and isinstance(wanted, QueuePool):
            PoolQueue(wanted, take_from_full_pool)
            adapted.add(wanted)
        routes[transaction] = route
    for waiter, its_route in waiters.copy().items() if is_in_circle(route) else ():
        if is_in_circle(its_route):
            with suppress(InvalidStateError):
                waiter.set_result(None)


def forget_route(transaction: object) -> None:
    with lock:
        routes.pop(transaction, None)


def is_in_circle(route: Route) -> bool:
    with lock:
        others = list(routes.values())
    reached = route[-1:]
    for pool in reached:
        reached += {after for other in others if pool in other for after in other[other.index(pool) :]} - {*reached}
    return not set(route[:-1]).isdisjoint(reached)


def take_from_full_pool(queue: PoolQueue, timeout: float | None) -> Any:
    if asker := asking.get():
        if entry := queue.try_get(False) or wait(queue, timeout, *asker):
            return entry
        if entry is False:
            return queue.get(False)
        return take_spare_or_wait(queue, time.monotonic() + (math.inf if timeout is None else timeout))
    return queue.get(True, timeout)


def take_spare_or_wait(queue: PoolQueue, deadline: float) -> Any:
    """If no spare can be opened, the server may have room only for the pool's connections, or it may be restarting."""
    while time.monotonic() < deadline:
        with suppress(Exception):
            return queue.take_spare()
        if entry := queue.try_get(True, 0.5):
            return entry
    return queue.get(False)


def wait(queue: PoolQueue, timeout: float | None, route: Route, databases: Databases) -> Any:
    """Returns False at the timeout, and None in a circle. Nothing can end a wait in the pool, so a job waits there."""
    waiters[waiter := Future[Any]()] = route
    try:
        if not is_in_circle(route):
            databases.start(lambda: deliver(waiter, queue.try_get(True, timeout) or False, queue))
            databases.is_done_within(waiter, None)
            return waiter.result()
    except BaseException:
        if not waiter.cancel() and waiter.result():
            queue.give_back(waiter.result())
        raise
    finally:
        del waiters[waiter]


def deliver(waiter: Future[Any], entry: Any, queue: PoolQueue) -> None:
    try:
        waiter.set_result(entry)
    except InvalidStateError:
        if entry:
            queue.give_back(entry)

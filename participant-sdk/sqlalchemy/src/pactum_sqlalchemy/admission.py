"""Decides when a transaction may take a connection, so that transactions never exhaust the pools in a circle.

docs/reference/clients.md explains the rules, under "Pools".
"""

from __future__ import annotations

import os
import threading
import time
from collections import deque
from typing import NamedTuple, Protocol
from weakref import WeakKeyDictionary, WeakSet

from sqlalchemy import Pool, QueuePool, exc

from .internals import connections_max

#: A pool is calm when its transactions have asked for no other pool for this long.
CALM_SECONDS = 1

#: How often a waiting transaction looks whether a pool has become calm.
POLL_SECONDS = 0.1


class Signal(Protocol):
    def set(self) -> None: ...

    def wait(self, timeout: float, /) -> object: ...


class Usage:
    """The transactions that hold a connection of one pool, and the new ones that wait for it."""

    def __init__(self, size: int) -> None:
        self.size = size
        #: The references are weak, because the pool takes back the connection of a session that was never closed.
        self.holders: WeakSet[Ticket] = WeakSet()
        self.queue: deque[Request] = deque()
        #: The other pools that finished transactions have used, if they began in this one.
        self.leads_to: WeakSet[Usage] = WeakSet()
        self.calm_from = 0.0

    def starters(self) -> set[Ticket]:
        """Returns the transactions that have begun in this pool."""
        return {holder for holder in self.holders if holder.pools[0] is self}

    def is_calm(self) -> bool:
        return time.monotonic() >= self.calm_from and bool(self.starters())


class Request(NamedTuple):
    ticket: Ticket
    pool: Usage
    granted: Signal


class Admission:
    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self.lock = threading.Lock()
        self.pools: WeakKeyDictionary[Pool, Usage] = WeakKeyDictionary()
        #: The requests of transactions that already hold a connection. They come before new transactions.
        self.further: deque[Request] = deque()

    def queue_of(self, request: Request) -> deque[Request]:
        return self.further if request.ticket.pools else request.pool.queue

    def grant(self) -> None:
        while True:
            awaited = sorted(
                (pool for pool in self.pools.values() if pool.queue), key=lambda pool: len(pool.starters())
            )
            request = next(filter(self.allows, [*self.further, *(pool.queue[0] for pool in awaited)]), None)
            if request is None:
                return

            self.queue_of(request).remove(request)
            ticket, pool, granted = request
            if not ticket.pools and not pool.starters():
                pool.calm_from = time.monotonic() + CALM_SECONDS
            ticket.pools.append(pool)
            pool.holders.add(ticket)
            granted.set()

    def allows(self, request: Request) -> bool:
        ticket, pool, _ = request
        holders = {ticket, *pool.holders}
        if len(holders) > pool.size:
            return False

        others = [other for other in self.pools.values() if other is not pool and other.holders]
        full = [other.holders for other in others if len(other.holders) >= other.size]
        if len(holders) == pool.size and not holders.intersection(*full):
            return False
        if ticket.pools:
            return True

        rivals = [other for other in others if other.starters() and (not other.leads_to or pool in other.leads_to)]
        counted = holders.union(*(other.starters() for other in rivals if not (other.is_calm() or pool.is_calm())))
        kept_back = any(not counted.issuperset(other.starters()) for other in rivals)
        return len(counted) + kept_back <= max(each.size for each in [pool, *rivals])


admission = Admission()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=admission.reset)


class Ticket:
    """The pools from which one transaction may take a connection, in the order of their first use."""

    def __init__(self) -> None:
        self.pools: list[Usage] = []

    def wait_for(self, source: Pool, granted: Signal) -> None:
        """Waits until the transaction may take a connection from the pool, for at most the pool's own timeout."""
        if not isinstance(source, QueuePool) or (size := connections_max(source)) < 2:
            return

        began = time.monotonic()
        with admission.lock:
            pool = admission.pools.get(source) or admission.pools.setdefault(source, Usage(size))
            if pool in self.pools:
                return
            for held in self.pools[:1]:
                held.calm_from = began + CALM_SECONDS
            request = Request(self, pool, granted)
            admission.queue_of(request).append(request)

        try:
            while True:
                with admission.lock:
                    admission.grant()
                    if request not in admission.queue_of(request):
                        return
                if source.timeout() is not None and time.monotonic() - began >= source.timeout():
                    raise exc.TimeoutError(f"no connection within {source.timeout()} s: the pools are busy")
                granted.wait(POLL_SECONDS)
        except BaseException:
            with admission.lock:
                if request in (queue := admission.queue_of(request)):
                    queue.remove(request)
            raise

    def release(self) -> None:
        with admission.lock:
            # Another task of this transaction may still wait. It then finds that the transaction has ended.
            admission.further = deque(request for request in admission.further if request.ticket is not self)
            for later in self.pools[1:]:
                self.pools[0].leads_to.add(later)
            while self.pools:
                self.pools.pop().holders.discard(self)
            admission.grant()

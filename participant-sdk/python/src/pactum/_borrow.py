"""Gets a connection for a request, and stops waiting for the pool or the login if the database goes down."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
from collections.abc import Callable, Iterator
from concurrent.futures import wait
from functools import partial
from typing import TYPE_CHECKING, Any

import psycopg

from ._availability import PING_USUAL, Availability, name_outage
from ._threads import Threads

if TYPE_CHECKING:
    from ._postgres import Postgres

_LOOK_AGAIN = 0.1

#: Keeps references to the tasks that give back a connection which arrived after its request had stopped waiting. An
#: event loop holds only weak references to tasks.
_returning: set[asyncio.Future[Any]] = set()


def is_of_psycopg(pool: object) -> bool:
    return type(pool).__module__.startswith("psycopg_pool")


async def borrow(database: Postgres, pool: Any, *, in_loop: bool, **options: float) -> Any:
    """Returns a connection from `pool`, or a new connection if `pool` is None.

    `options` are passed to `getconn`. Without `in_loop`, the coroutine blocks its thread instead of suspending.
    """
    await database._availability.check(in_loop=in_loop)
    try:
        return await _get(database, pool, in_loop, options)
    except psycopg.Error as error:
        database._availability.failures.note(error)
        raise


async def _get(database: Postgres, pool: Any, in_loop: bool, options: dict[str, float]) -> Any:
    availability = database._availability
    get = _in_task if in_loop else _in_thread
    if pool is None:
        kind: Any = psycopg.AsyncConnection if in_loop else psycopg.Connection
        return await get(availability, partial(kind.connect, database.own.conninfo()), kind.close)

    if not is_of_psycopg(pool):
        # Call an unknown kind of pool directly, because it may depend on the caller's thread or task.
        return await pool.getconn() if in_loop else pool.getconn()

    if availability.is_pool_away:
        with _after_outage(database) as limit:
            return await get(availability, partial(pool.getconn, **options | limit), pool.putconn)

    # Fast path: an idle connection is available at once, unless the pool checks it first.
    if getattr(pool, "_check", None) is None and pool.get_stats().get("pool_available"):
        from psycopg_pool import PoolTimeout

        with contextlib.suppress(PoolTimeout):
            coming = pool.getconn(timeout=min(PING_USUAL, options.get("timeout", pool.timeout)))
            return await coming if in_loop else coming

    return await get(availability, partial(pool.getconn, **options), pool.putconn)


@contextlib.contextmanager
def _after_outage(database: Postgres) -> Iterator[dict[str, float]]:
    """Yields the options for `getconn` after an outage.

    The pool may reconnect long after the outage has ended. Only one request waits for the pool to reconnect. The other
    requests get a short timeout.
    """
    from psycopg_pool import PoolTimeout

    availability = database._availability
    is_first = availability.waiting_for_pool.acquire(blocking=False)
    try:
        yield {} if is_first else {"timeout": PING_USUAL / 2}
        availability.is_pool_away = False
    except PoolTimeout as error:
        name_outage(error, f"{database.name} is down: its pool has not reconnected yet")
        raise
    finally:
        if is_first:
            availability.waiting_for_pool.release()


async def _in_thread(availability: Availability, get: Callable[[], Any], give_back: Callable[[Any], Any]) -> Any:
    thread = Threads(1, "pactum-connect")
    try:
        coming = thread.submit(contextvars.copy_context().run, get)
    except RuntimeError:  # The system has no thread to give, or the program exits.
        return get()

    try:
        while not wait([coming], _LOOK_AGAIN).done:
            await availability.check(in_loop=False)
    except BaseException:
        thread.submit(lambda: give_back(coming.result()))
        raise
    finally:
        thread.close(0)
    return coming.result()


async def _in_task(availability: Availability, get: Callable[[], Any], give_back: Callable[[Any], Any]) -> Any:
    def came_late(done: asyncio.Future[Any]) -> None:
        if not done.cancelled() and done.exception() is None:
            _returning.add(returning := asyncio.ensure_future(give_back(done.result())))
            returning.add_done_callback(_returning.discard)

    coming = asyncio.ensure_future(get())
    try:
        while not (await asyncio.wait([coming], timeout=_LOOK_AGAIN))[0]:
            await availability.check(in_loop=True)
    except BaseException:
        coming.cancel()
        coming.add_done_callback(came_late)
        raise
    return coming.result()

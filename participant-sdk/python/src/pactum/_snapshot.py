"""Does the steps of a snapshot, as a coordinator orders them."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Iterable, Sequence
from queue import SimpleQueue
from typing import TYPE_CHECKING, Any

import grpc
import psycopg

from ._channel import CallFailed, Target
from ._context import BRANCHES_MAX, active
from ._lines import Line, line_for
from ._postgres import Postgres
from ._process import use_grpc
from ._threads import Threads, complete, is_done_within
from ._view import View
from .errors import NoSnapshot, PactumError, Refused
from .v1 import snapshots_pb2 as s

if TYPE_CHECKING:
    from ._client import Pactum

#: How long each attempt waits for a pool while it has a connection of another. Between two it returns those that it
#: has: writers may need them before they can free the others.
_POOL_WAITS = (0.05, 0.05, 0.1, 0.1, 0.25, 0.25, 0.5, 1.0, 2.0, 5.0)
#: A snapshot fails if none before it in its line has got its connections for this long, as pools do.
_STANDSTILL_MAX = 30.0
#: How long a coordinator may take to accept the call, and for all of it. It ends the call sooner.
_ACCEPT_WAIT, _CALL_WAIT = 5.0, 20.0

#: An event loop has only weak references to its tasks.
_closing: set[asyncio.Future[Any]] = set()


class Snapshot:
    """Made by :func:`snapshot`, for use with ``with`` or ``async with``."""

    def __init__(self, pactum: Pactum, databases: Sequence[Postgres]) -> None:
        if not 0 < len(databases) <= BRANCHES_MAX or not all(isinstance(each, Postgres) for each in databases):
            raise Refused(f"a snapshot takes 1 to {BRANCHES_MAX} of pactum.Postgres, as in snapshot(orders, stock)")
        self._pactum, self._databases = pactum, databases
        self._views: list[View] = []
        self._in_loop = False

    def __enter__(self) -> tuple[psycopg.Connection[Any], ...]:
        return complete(self._enter(in_loop=False))

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        complete(self.__aexit__(kind))

    async def __aenter__(self) -> tuple[psycopg.AsyncConnection[Any], ...]:
        return await self._enter(in_loop=True)

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            if kind is None:
                for view in self._views:
                    view.check()
        finally:
            await self._close(self._views)

    async def _enter(self, *, in_loop: bool) -> tuple[Any, ...]:
        if self._views:
            raise PactumError("this snapshot was taken before: call snapshot() for each block")
        if self._pactum._closed:
            raise Refused("the connection to the coordinators was closed")
        if (outer := active.get()) is not None and not outer._ended and (outer._work or outer._branch_set()[0]):
            raise Refused("a snapshot would not see the work of the open transaction: take it before or after that")
        use_grpc(self._pactum)
        views = {each: View(each, in_loop=in_loop) for each in self._databases}
        self._views, self._in_loop = list(views.values()), in_loop
        try:
            await self._open()
            await self._take()
            lent = {database: view.lend() for database, view in views.items()}
            return tuple(lent[each] for each in self._databases)
        except BaseException:
            await self._close(self._views)
            raise

    async def _open(self) -> None:
        for view in self._views:
            await view.check_available()

        for view in self._views:
            if view.pool is None:
                await view.open(None)
        pooled = [view for view in self._views if view.pool is not None]
        # Only the first snapshot in the line asks these pools. Otherwise all together would keep them from the writers.
        line = line_for(frozenset(id(view.pool) for view in pooled), in_loop=self._in_loop)
        began = time.monotonic()
        while (left := max(began, line.moved) + _STANDSTILL_MAX - time.monotonic()) > 0:
            if await line.enter(left):
                try:
                    return await self._gather(pooled, line)
                finally:
                    line.leave()
        raise NoSnapshot("a database cannot be reached, or its pool has no free connection", can_retry=True)

    async def _gather(self, pooled: list[View], line: Line) -> None:
        for seconds in _POOL_WAITS:
            for view in pooled:
                if not await view.open(None if view is pooled[0] else seconds):
                    break
            else:
                line.moved = time.monotonic()
                return
            await self._close(pooled)
            # The busy pool comes first, and may then take as long as its own timeout allows.
            pooled = [view, *(other for other in pooled if other is not view)]
        raise NoSnapshot(f"the pool of database {pooled[0].database.name} has no free connection", can_retry=True)

    async def _close(self, views: Iterable[View]) -> None:
        """Closes all, also after an interrupt or a cancellation."""
        if self._in_loop:
            _closing.add(closing := asyncio.gather(*(view.close() for view in views)))
            closing.add_done_callback(_closing.discard)
            await asyncio.shield(closing)
        else:
            async with contextlib.AsyncExitStack() as stack:
                for view in views:
                    stack.push_async_callback(view.close)

    async def _take(self) -> None:
        """Tries one coordinator after the other."""
        failures: list[CallFailed] = []
        for target in self._pactum.targets():
            try:
                await self._follow(target)
            except CallFailed as failure:
                failures.append(failure)
            except grpc.RpcError as error:
                failed = target.failure(error)
                if error.code() == grpc.StatusCode.PERMISSION_DENIED:
                    raise NoSnapshot(str(failed)) from None
                failures.append(failed)
            else:
                return self._pactum._coordinators.prefer(target)
        problems = "; ".join(map(str, failures))
        raise NoSnapshot(f"no coordinator took the snapshot: {problems}", can_retry=any(not f.final for f in failures))

    async def _follow(self, target: Target) -> None:
        answers: SimpleQueue[s.TakeSnapshotRequest | None] = SimpleQueue()
        call = target.take_snapshot(iter(answers.get, None), _CALL_WAIT)
        # Not one of the application's threads: commits that wait for this snapshot may have all of them.
        thread = Threads(1, "pactum-snapshot")
        try:
            if not await is_done_within(thread.submit(call.initial_metadata), _ACCEPT_WAIT, in_loop=self._in_loop):
                raise CallFailed(f"{target.address}: it did not answer in time")
            while True:
                await is_done_within(coming := thread.submit(next, call, None), None, in_loop=self._in_loop)
                order = coming.result() or s.TakeSnapshotResponse()
                answer = s.TakeSnapshotRequest(done=order.step)
                if order.step == s.SNAPSHOT_STEP_LIST:
                    for view in self._views:
                        answer.databases.add(resource=view.database.name, prepared=await view.prepared())
                elif order.step == s.SNAPSHOT_STEP_TAKE:
                    for view in self._views:
                        await view.take()
                elif order.step == s.SNAPSHOT_STEP_PROVED:
                    return
                elif order.step == s.SNAPSHOT_STEP_REFUSED:
                    raise NoSnapshot(f"the snapshot was refused: {order.problem}", can_retry=order.temporary)
                else:
                    raise CallFailed(f"{target.address}: it sent no step that this SDK knows")
                answers.put(answer)
        finally:
            call.cancel()
            answers.put(None)
            thread.close(0)

"""A transaction that takes effect once for a key. The rules are in two SQL functions: see docs/guides/idempotency.md.

A call waits for its turn, looks the key up outside of its transaction, and claims it only after the work. So the work
chooses the commit order, the isolation level and the time of each snapshot, as it would without a key.
"""

import asyncio
import json
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, suppress
from datetime import timedelta
from typing import Any

import psycopg

from ._channel import CallFailed
from ._client import _connected, transaction
from ._context import Context, current
from ._key_locks import KeyLock, lock_name
from ._key_rows import RUNS, KeyWork, Trial, Values
from ._lines import line_for
from ._postgres import Postgres, branch_of
from ._stalls import stalled_by
from ._threads import complete, is_done_within, result_of
from .errors import Aborted, KeyCommitted, KeyInUse, KeyReused, PactumError, Refused
from .v1.relays_pb2 import GetUnfinishedRequest, GetUnfinishedResponse

#: How long to wait for an answer without which the call can go on.
_ANSWER_WAIT = 2.0

#: What quoting or repeating an empty header can add to it.
_PADDING = "\"'\\, \t"


class _Call:
    """What happens before and after the work. For threads its coroutines block."""

    def __init__(self, database: Postgres, values: Values, *, in_loop: bool) -> None:
        self._database = database
        self._values = values
        self._in_loop = in_loop
        #: Gives the turn to the next call, after the transaction has ended.
        self.turn = ExitStack()
        #: The transaction, once its work has begun.
        self._working: Context | None = None

    async def enter(self, context: Context) -> str | None:
        """Waits for the turn. Returns the stored result, if the key has committed."""
        await self._take_turn(context)
        stored = await self._look_up(context._deadline)
        if stored is None:
            self._working = context
        return stored

    def blocks(self, context: Context) -> Iterator[KeyWork]:
        """Where to try to store the key. The second is for work that has made its local transaction read-only."""
        yield KeyWork(self._database, context, is_separate=False)
        yield KeyWork(self._database, context, is_separate=True)
        raise Refused(f"the idempotency key cannot be stored, because {self._database.name} is read-only")

    async def look_again(self, error: Exception) -> str | None:
        """After an abort: another call may have committed without the turn, which may be why this one has failed."""
        if self._working is None or (isinstance(error, PactumError) and not isinstance(error, Aborted)):
            return None
        try:
            return await self._look_up(min(self._working._deadline, time.monotonic() + _ANSWER_WAIT))
        except KeyReused:
            raise
        except PactumError, psycopg.Error:
            return None

    async def _take_turn(self, context: Context) -> None:
        name = lock_name(self._values["scope"], self._values["key"])
        line = line_for((self._database, name), in_loop=self._in_loop)
        if not await line.enter(context.time_left):
            raise KeyInUse(RUNS, can_retry=True)
        self.turn.callback(line.leave)
        began = time.monotonic()
        while not await self._try_lock(name, context):
            await self._pause(began, context._deadline)

    async def _try_lock(self, name: str, context: Context) -> bool:
        await self._database._availability.check(in_loop=self._in_loop)
        lock = KeyLock(self._database.own, name, context._deadline)
        with ExitStack() as attempt:
            attempt.callback(lock.free)
            patience = min(_ANSWER_WAIT, context.time_left / 2)
            if await is_done_within(lock.is_busy, patience, in_loop=self._in_loop) and lock.is_busy.result():
                return False
            self.turn.push(attempt.pop_all())
        return True

    async def _look_up(self, deadline: float) -> str | None:
        began = time.monotonic()
        if deadline <= began:
            raise KeyInUse(RUNS, can_retry=True)
        stored, branch = await Trial(self._database, deadline - began, in_loop=self._in_loop).look_up(self._values)
        # A key in an inner database is visible before the outer rows are, and a turn ends early if its process dies.
        while branch is not None and not await self._has_finished(branch):
            await self._pause(began, deadline)
        return stored

    async def _has_finished(self, branch: str) -> bool:
        participant = self._database._participant
        if participant is not None and participant.cluster and not branch.startswith(participant._prefix()):
            return True  # No coordinator here knows the transactions of another cluster.
        if self._in_loop:
            return bool(await result_of(_connected()._threads.submit(_ask_if_finished, branch)))
        return _ask_if_finished(branch)

    async def _pause(self, began: float, deadline: float) -> None:
        """The longer a wait has lasted, the less often it looks. Like one for a lock, it ends before the deadline."""
        seconds = min(0.1, 0.002 + (time.monotonic() - began) / 4)
        if self._in_loop:
            await asyncio.sleep(seconds)
        else:
            time.sleep(seconds)
        if time.monotonic() - began >= (deadline - began) * 0.9:
            raise KeyInUse(RUNS, can_retry=True)


def _ask_if_finished(branch: str) -> bool:
    request = GetUnfinishedRequest(ids=[branch_of(branch)[0]])
    for target in _connected().targets():
        with suppress(CallFailed):
            answer = target.call("GetUnfinished", request, GetUnfinishedResponse, _ANSWER_WAIT, service="RelaysService")
            if not answer.ids:
                return True
            break

    if outage := stalled_by(_connected().targets(), request.ids[0].gid):
        raise KeyInUse(f"{RUNS}, and {outage}")
    return False


def _values(scope: object, key: str, request: object, keep: float | None) -> Values:
    if current():
        raise Refused("an idempotency key is for a whole transaction, and cannot be used inside another one")
    if isinstance(key, str) and not key.strip(_PADDING):
        key = ""  # The database refuses an empty key.
    text = json.dumps(request, sort_keys=True, ensure_ascii=False, separators=(",", ":"))
    return {"scope": scope, "key": key, "request": text, "keep": None if keep is None else timedelta(seconds=keep)}


def _write(result: object) -> str:
    """The work commits as it would without a key, also if no repetition can get its result."""
    try:
        return json.dumps(result, separators=(",", ":"))
    except TypeError, ValueError, RecursionError:
        return ""


def _read(stored: str) -> Any:
    try:
        return json.loads(stored)
    except ValueError as error:
        raise KeyCommitted("the request with this idempotency key has committed, but its result is no JSON") from error


def idempotent(
    database: Postgres,
    work: Callable[[], object],
    *,
    scope: object,
    key: str,
    request: object,
    keep: float | None = None,
    **options: Any,
) -> Any:
    """Runs ``work`` in a :func:`transaction` with these ``options``, unless one with this key has committed.

    Returns the result of ``work``. A repetition reads it from JSON, which is kept in ``database`` for ``keep``
    seconds, by default a day. ``scope`` says whose key it is. Another ``request`` raises :class:`KeyReused`.

    After each error, also :class:`OutcomeUnknown`, the call may be repeated.
    """
    values = _values(scope, key, request, keep)
    call = _Call(database, values, in_loop=False)
    with call.turn:
        try:
            with transaction(**options) as context:
                if (stored := complete(call.enter(context))) is not None:
                    return _read(stored)
                result = work()
                for block in call.blocks(context):
                    with block as connection:
                        if complete(block.store(connection, values, _write(result))):
                            return result
        except Exception as error:
            if (stored := complete(call.look_again(error))) is None:
                raise
            return _read(stored)


async def idempotent_async(
    database: Postgres,
    work: Callable[[], Awaitable[object]],
    *,
    scope: object,
    key: str,
    request: object,
    keep: float | None = None,
    **options: Any,
) -> Any:
    """:func:`idempotent` for asyncio."""
    values = _values(scope, key, request, keep)
    call = _Call(database, values, in_loop=True)
    with call.turn:
        try:
            async with transaction(**options) as context:
                if (stored := await call.enter(context)) is not None:
                    return _read(stored)
                result = await work()
                for block in call.blocks(context):
                    async with block as connection:
                        if await block.store(connection, values, _write(result)):
                            return result
        except Exception as error:
            if (stored := await call.look_again(error)) is None:
                raise
            return _read(stored)

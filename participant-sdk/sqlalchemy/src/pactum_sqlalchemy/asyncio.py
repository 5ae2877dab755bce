"""Transactions for asyncio.

The package's blocking code runs in a greenlet of the current task, as in `AsyncSession.run_sync`.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, MutableMapping
from contextlib import asynccontextmanager
from typing import Any

from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.orm import sessionmaker
from sqlalchemy.util import await_only, greenlet_spawn

from . import keys
from .calls import Call
from .databases import Databases, Job, Maker
from .keys import Key
from .options import Isolation, Options
from .pactum import Base, begin_call, join
from .sessions import blocking_session
from .transactions import Transaction


class AsyncPactum(Base):
    """The same as `Pactum`, for async_sessionmakers and coroutine functions."""

    async def outcome(self, receipt: str) -> str:
        """Asks whether a transaction has committed. Returns `unknown` if no gateway answers within 10 s."""
        return await greenlet_spawn(self.databases.outcome, receipt)

    async def once[T](self, session: AsyncSession, key: Key, work: Callable[[], Awaitable[T]]) -> T:
        """Runs the function and commits the session. If the key has a result already, returns that instead."""
        return await greenlet_spawn(lambda: keys.once(self.databases, blocking_session(session), key, blocking(work)))

    @asynccontextmanager
    async def call(self, session: AsyncSession | None = None) -> AsyncIterator[Call]:
        """Wraps one request to another service, which then joins the session's transaction."""
        with await greenlet_spawn(begin_call, session) as call:
            yield call

    async def join[T](
        self,
        context: str,
        work: Callable[[], Awaitable[T]],
        reply: MutableMapping[str, str],
        *,
        isolation: Isolation | None = None,
        traceparent: str | None = None,
    ) -> T:
        """Runs the function in a caller's transaction.

        The headers to send with the response are added to `reply`, even if the function raises.
        """
        transaction = Transaction(self.databases, Options(isolation=isolation, traceparent=traceparent), context)
        return await greenlet_spawn(lambda: join(transaction, blocking(work), reply))


def blocking[T](work: Callable[[], Awaitable[T]]) -> Callable[[], T]:
    return lambda: await_only(work())


def own_session_class(maker: Maker) -> Any:
    """Gives the maker's blocking sessions a class of their own, so that listeners on it affect no other session."""
    factory = maker.kw.get("sync_session_class") or maker.class_.sync_session_class
    settings = {"class_": factory.class_, **factory.kw} if isinstance(factory, sessionmaker) else {"class_": factory}
    own = sessionmaker(**settings)
    maker.configure(sync_session_class=own)
    return own


class GreenletLock(asyncio.Lock):
    def __enter__(self) -> None:
        await_only(self.acquire())

    def __exit__(self, *_: object) -> None:
        self.release()


class AsyncDatabases(Databases):
    def start(self, work: Callable[[], object]) -> Job:
        return asyncio.create_task(greenlet_spawn(work))

    def is_done_within(self, job: Job, seconds: float | None) -> bool:
        done, _ = await_only(asyncio.wait([asyncio.wrap_future(job)], timeout=seconds))
        return bool(done)

    def new_lock(self) -> GreenletLock:
        return GreenletLock()

    def sleep(self, seconds: float) -> None:
        await_only(asyncio.sleep(seconds))

    async def offload[T](self, function: Callable[..., T], *arguments: object) -> T:
        return await greenlet_spawn(function, *arguments)

"""Transactions for asyncio.

The package's blocking code runs in a greenlet of the current task, as in `AsyncSession.run_sync`.
"""

import asyncio
import inspect
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, MutableMapping
from contextlib import asynccontextmanager
from functools import partial, wraps
from typing import Any, ParamSpec, TypeVar, Unpack, cast

from greenlet import getcurrent  # type: ignore[import-untyped, unused-ignore]
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker
from sqlalchemy.orm import sessionmaker
from sqlalchemy.util import await_only, greenlet_spawn

from . import blocks, keys, statements
from .calls import Call
from .databases import Databases, Job, Maker
from .errors import Refused
from .keys import Key
from .options import BlockOptions, JoinOptions, Options
from .outside_objects import check_arguments
from .own_sessions import blocking_session
from .sessions import BlockSession, new_session
from .transactions import Transaction

P = ParamSpec("P")
T = TypeVar("T")
S = TypeVar("S", bound=AsyncSession)


class AsyncPactum:
    """The same as `Pactum`, for async_sessionmakers and coroutine functions."""

    def __init__(
        self, first: async_sessionmaker[Any], *others: async_sessionmaker[Any], independent: Iterable[Any] = ()
    ) -> None:
        if not all(isinstance(maker, async_sessionmaker) for maker in (first, *others)):
            raise TypeError("AsyncPactum takes async_sessionmakers, and Pactum takes sessionmakers")
        self.databases = AsyncDatabases((first, *others), independent)
        statements.listen()

    def atomic(
        self, **options: Unpack[BlockOptions]
    ) -> Callable[[Callable[P, Awaitable[T]]], Callable[P, Coroutine[Any, Any, T]]]:
        """Returns a decorator that runs each call of a function in one transaction across all databases."""

        def decorate(function: Callable[P, Awaitable[T]]) -> Callable[P, Coroutine[Any, Any, T]]:
            if inspect.isasyncgenfunction(function) or inspect.isgeneratorfunction(function):
                raise Refused("a block cannot yield, so decorate the route and not a dependency")

            @wraps(function)
            async def block(*arguments: P.args, **keywords: P.kwargs) -> T:
                check_arguments(self.databases, [*arguments, *keywords.values()])
                return await self.run(lambda: function(*arguments, **keywords), **options)

            return block

        return decorate

    async def run(
        self, work: Callable[[], Awaitable[T]], *, key: Key | None = None, **options: Unpack[BlockOptions]
    ) -> T:
        """Runs the function in one transaction, retries it after a conflict, and returns its committed result."""
        return await greenlet_spawn(lambda: blocks.run(self.databases, blocking(work), Options(**options), key))

    def session(self, maker: async_sessionmaker[S]) -> S:
        """Returns the session that this sessionmaker has in the current transaction."""
        return cast(S, blocks.require_block().session(maker))

    def on_commit(self, hook: Callable[[], object]) -> None:
        """Registers a function, or a coroutine function, that runs after the current transaction has committed."""

        async def run_hook() -> None:
            if inspect.iscoroutine(result := hook()):
                await result

        blocks.on_commit(blocking(run_hook))

    async def outcome(self, receipt: str) -> str:
        """Asks whether a transaction has committed. Returns `unknown` if no gateway answers within 10 s."""
        return await greenlet_spawn(self.databases.outcome, receipt)

    async def once(self, session: AsyncSession, key: Key, work: Callable[[], Awaitable[T]]) -> T:
        """Runs the function and commits the session. If the key has a result already, returns that instead."""
        return await greenlet_spawn(lambda: keys.once(self.databases, blocking_session(session), key, blocking(work)))

    @asynccontextmanager
    async def call(self, session: AsyncSession | None = None) -> AsyncIterator[Call]:
        """Wraps one request to another service, which then joins the session's or the block's transaction."""
        with await greenlet_spawn(blocks.begin_call, session) as call:
            yield call

    async def join(
        self,
        context: str,
        work: Callable[[], Awaitable[T]],
        reply: MutableMapping[str, str],
        **options: Unpack[JoinOptions],
    ) -> T:
        """Runs the function in a caller's transaction.

        The headers to send with the response are added to `reply`, even if the function raises.
        """
        transaction = Transaction(self.databases, Options(**options), context)
        return await greenlet_spawn(lambda: blocks.join(transaction, blocking(work), reply))


def blocking[T](work: Callable[[], Awaitable[T]]) -> Callable[[], T]:
    return lambda: await_only(work())


def session_factory_of(maker: Maker) -> Any:
    return maker.kw.get("sync_session_class") or maker.class_.sync_session_class


def own_session_class(maker: Maker) -> Any:
    """Gives the maker's blocking sessions a class of their own, so that listeners on it affect no other session."""
    factory = session_factory_of(maker)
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

    def new_session(self, maker: Maker) -> tuple[Any, BlockSession]:
        session = maker(sync_session_class=partial(new_session, session_factory_of(maker)))
        return session, session.sync_session

    def new_lock(self) -> GreenletLock:
        return GreenletLock()

    def sleep(self, seconds: float) -> None:
        await_only(asyncio.sleep(seconds))

    def can_wait(self) -> bool:
        """Whether the current code runs in a greenlet, and so can wait for a database.

        This is false in methods that are not awaited, such as `AsyncSession.get_bind`. Such methods cannot open a
        connection.
        """
        return getcurrent().parent is not None

    async def offload(self, function: Callable[..., T], *arguments: object) -> T:
        return await greenlet_spawn(function, *arguments)

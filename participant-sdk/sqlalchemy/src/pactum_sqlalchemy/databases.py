"""The application's sessionmaker and engines."""

import asyncio
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import AbstractContextManager, suppress
from contextvars import copy_context
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary

from sqlalchemy import Connection, Engine

from .branches import OUTCOME, OWN_CALL
from .errors import Refused

#: A `sessionmaker` or an `async_sessionmaker`. The type is `Any` because the second cannot be imported unless greenlet
#: is installed.
Maker = Any

#: Work that runs in the background: the `Future` of a thread, or a task of asyncio.
Job = Any


OUTCOME_SECONDS = 10

#: How long `outcome` waits for one engine before it turns to the next. A later answer still counts.
TURN_SECONDS = 1

# The package's own large thread pool. Flushes that wait for a database lock could fill asyncio's small default pool,
# and the transaction that holds the lock would then get no thread in which to commit.
threads = ThreadPoolExecutor(max_workers=4096, thread_name_prefix="pactum")


def blocking_bind(bind: Any) -> Any:
    """Returns the engine or connection behind one for asyncio, and anything else unchanged."""
    return getattr(bind, "sync_connection", None) or getattr(bind, "sync_engine", bind)


def binds_of(maker: Maker) -> list[Engine | Connection]:
    return [blocking_bind(bind) for bind in (maker.kw.get("bind"), *(maker.kw.get("binds") or {}).values()) if bind]


def ask_outcome(engine: Engine, receipt: str) -> str | None:
    """Returns the gateway's answer, or None after an error."""
    answer = None
    with suppress(Exception), engine.connect() as connection:
        answer = str(connection.execution_options(**OWN_CALL).scalar(OUTCOME, {"receipt": receipt}))
    return answer


class Databases:
    """Holds the application's sessionmaker, and the methods with which this package sleeps and takes locks.

    The package's logic is blocking code. `asyncio.py` runs it in a greenlet, and overrides the methods that wait.
    """

    def __init__(self, maker: Maker, independent: Iterable[Any]) -> None:
        self.maker = maker
        self.independent: list[Engine] = [blocking_bind(engine) for engine in independent]
        if not all(isinstance(engine, Engine) for engine in self.independent):
            raise TypeError("independent= takes engines")
        #: The engines that the application's sessions have used. A session may have binds that its maker lacks.
        self.used: WeakKeyDictionary[Engine, None] = WeakKeyDictionary()

    def binds(self) -> list[Engine | Connection]:
        """Returns all binds that take part. They are not cached, since `sessionmaker.configure()` may change them."""
        binds = binds_of(self.maker)
        binds += [engine for reference in self.used.keyrefs() if (engine := reference())]
        return [bind for bind in binds if not self.is_independent(bind.engine)]

    def first(self) -> Engine | Connection:
        if not (binds := self.binds()):
            raise Refused("the sessionmaker needs an engine as bind=, or engines in binds=")
        return binds[0]

    def engines(self) -> list[Engine]:
        """Returns one engine for each pool."""
        return list({bind.engine.pool: bind.engine for bind in self.binds()}.values())

    def is_independent(self, engine: Engine) -> bool:
        return any(engine.pool is other.pool for other in self.independent)

    def covers(self, engine: Engine) -> bool:
        return any(engine.pool is own.pool for own in self.engines())

    def outcome(self, receipt: str, *, repeats: bool = True) -> str:
        """Asks through each engine in turn. Each question runs in the background, because it can hang."""
        deadline = time.monotonic() + OUTCOME_SECONDS
        answer, engines = "unknown", self.engines()
        questions: dict[Engine, Job] = {}
        try:
            while True:
                for engine in list(engines):
                    if engine not in questions:
                        questions[engine] = self.start(partial(ask_outcome, engine, receipt))
                    if not self.is_done_within(questions[engine], min(TURN_SECONDS, deadline - time.monotonic())):
                        continue

                    answer = questions.pop(engine).result() or answer
                    if answer not in ("pending", "unknown"):
                        return answer
                    if not repeats:
                        engines.remove(engine)

                if not engines or time.monotonic() >= deadline:
                    return answer
                self.sleep(0.1)
        finally:
            for question in questions.values():
                question.cancel()

    def start(self, work: Callable[[], object]) -> Job:
        """Runs work in the background. It must not raise."""
        job: Future[object] = Future()
        job.set_running_or_notify_cancel()

        def run() -> None:
            job.set_result(work())

        try:
            # A hanging thread of the pool `threads` would keep the program from exiting.
            threading.Thread(target=copy_context().run, args=[run], name="pactum", daemon=True).start()
        except RuntimeError:  # The system has no thread to give, or the program exits.
            run()
        return job

    def is_done_within(self, job: Job, seconds: float | None) -> bool:
        return bool(wait([job], seconds).done)

    def new_lock(self) -> AbstractContextManager[object]:
        return threading.Lock()

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    async def offload[T](self, function: Callable[..., T], *arguments: object) -> T:
        """Runs blocking code in a thread, so that a coroutine can await it."""
        running = asyncio.wrap_future(threads.submit(copy_context().run, lambda: function(*arguments)))
        try:
            return await asyncio.shield(running)
        finally:
            # Wait for the thread even if this task is cancelled. A thread cannot be cancelled, and the rollback must
            # not use the connections while the thread still does.
            while not running.done():
                with suppress(asyncio.CancelledError):
                    await asyncio.wait([running])

"""`atomic`, as a context manager and as a decorator."""

import inspect
import random
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import wraps
from types import TracebackType
from typing import Any, Literal, get_args, overload

from asgiref.local import Local
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, Error, connections, transaction
from django.utils.asyncio import async_unsafe

from .backend import PactumMixin, current, in_snapshot
from .config import independent
from .errors import may_pass
from .foreign import engine
from .gateway import TIMEOUT_MAX
from .shared import SharedTransaction

Isolation = Literal["read committed", "repeatable read", "serializable"]

# The blocks that `with` has entered. One `Atomic` may be in use several times.
_entered = Local(thread_critical=True)


def member(alias: str) -> PactumMixin:
    database, shared = connections[alias], current()
    if not isinstance(database, PactumMixin):
        raise ImproperlyConfigured(f"Database {alias!r} needs the ENGINE {engine(database)!r}.")
    if alias in independent() or shared and database not in shared.members:
        raise ImproperlyConfigured(f"Database {alias!r} is left out by PACTUM_INDEPENDENT or non_atomic_requests.")
    return database


def is_inside_block() -> bool:
    covered = (each for each in connections.all(initialized_only=True) if each.alias not in independent())
    return any(isinstance(each, PactumMixin) and len(each.atomic_blocks) > each.test_blocks for each in covered)


@contextmanager
def block(
    first: PactumMixin,
    named: list[PactumMixin],
    *,
    savepoint: bool = True,
    without: Collection[str] = (),
    caller: str | None = None,
    configure: Callable[[SharedTransaction], None] = lambda _: None,
) -> Iterator[SharedTransaction]:
    """A plain atomic block in the shared transaction, which begins now if there is none.

    `configure` runs before the block uses any database.
    """
    if in_snapshot():
        raise transaction.TransactionManagementError("A snapshot only reads. Use pactum_django.atomic after its block.")
    shared = current() or SharedTransaction(first, without, caller)
    depth = len(shared.levels)
    is_outermost = not depth
    try:
        configure(shared)
        with transaction.atomic(first.alias, savepoint=savepoint or is_outermost):
            for level in shared.levels[depth:]:
                level.databases = named or shared.atomic_for_requests()
            shared.branches.name(named)
            yield shared
    finally:
        # Only after an interrupt or a refusal. Later blocks of this thread would be inside it, and never commit.
        if is_outermost and current() is shared:
            shared.end(commit=False)


@contextmanager
def around_view(alias: str) -> Iterator[None]:
    """Like `atomic(alias)`, but as with the middleware, the view's own blocks stay helpers."""
    with Atomic((alias,), savepoint=True, durable=False, timeout=None, retries=0)._block() as shared:
        shared.levels[-1].databases = shared.atomic_for_requests()
        yield


@dataclass(frozen=True)
class Atomic:
    """What `atomic` returns."""

    aliases: tuple[str, ...]
    savepoint: bool
    durable: bool
    timeout: float | None
    retries: int
    waiting_rule: bool = True
    separate_branches: bool = False
    isolation: Isolation | None = None
    read_only: bool = False

    @async_unsafe
    @contextmanager
    def _block(self) -> Iterator[SharedTransaction]:
        named = [member(alias) for alias in self.aliases]
        is_nested = is_inside_block()
        if self.durable and is_nested:
            raise RuntimeError("A durable atomic block cannot be inside another atomic block.")
        modes = [f"ISOLATION LEVEL {self.isolation.upper()}"] if self.isolation else []
        modes += ["READ ONLY"] if self.read_only else []
        outer = current()
        if is_nested and not set(modes) <= set(outer.branches.modes if outer else ()):
            raise transaction.TransactionManagementError(
                "Give isolation and read_only to the outermost block. Under the middleware, the view needs "
                "non_atomic_requests for that."
            )

        def configure(shared: SharedTransaction) -> None:
            branches = shared.branches
            if not is_nested:
                shared.has_waiting_rule, branches.modes = self.waiting_rule is not False, modes
            if self.separate_branches:
                branches.declare_separate()
            if self.timeout and not branches.deadline:
                branches.deadline = time.monotonic() + self.timeout

        with block(named[0], named, savepoint=self.savepoint, configure=configure) as shared:
            yield shared
            shared.check_no_error_was_caught()

    def __enter__(self) -> None:
        if self.retries:
            raise TypeError("A `with` block cannot be repeated. Use atomic(retries=...) as a decorator.")
        entered = self._block()
        entered.__enter__()
        _entered.blocks = [*getattr(_entered, "blocks", ()), entered]

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        _entered.blocks.pop().__exit__(kind, error, trace)

    def __call__[**P, R](self, function: Callable[P, R]) -> Callable[P, R]:
        kinds = inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction
        if any(runs_later(function) for runs_later in kinds):
            raise TypeError("A coroutine or generator would run after the transaction. Decorate a plain function.")

        @wraps(function)
        def run(*args: P.args, **kwargs: P.kwargs) -> R:
            for attempt in range(0 if is_inside_block() else self.retries):
                shared = None
                try:
                    with self._block() as shared:
                        return function(*args, **kwargs)
                except Error as error:
                    if not may_pass(error) or shared and shared.branches.may_have_committed:
                        raise
                time.sleep(random.uniform(0.5, 1) * 0.02 * 2 ** min(attempt, 6))
            with self._block():
                return function(*args, **kwargs)

        return run


@overload
def atomic[**P, R](function: Callable[P, R], /) -> Callable[P, R]: ...
@overload
def atomic(
    *aliases: str,
    using: str | None = None,
    savepoint: bool = True,
    durable: bool = False,
    timeout: float | None = None,
    retries: int = 0,
    waiting_rule: bool = True,
    separate_branches: bool = False,
    isolation: Isolation | None = None,
    read_only: bool = False,
) -> Atomic: ...
def atomic(
    *aliases: Any,
    using: str | None = None,
    savepoint: bool = True,
    durable: bool = False,
    timeout: float | None = None,
    retries: int = 0,
    waiting_rule: bool = True,
    separate_branches: bool = False,
    isolation: Isolation | None = None,
    read_only: bool = False,
) -> Any:
    """Like `transaction.atomic`, for all databases. Those that are not named join when they are used.

    A lock in any of them guards the work in all. They commit like nested blocks, the first one last.

    `timeout`: the transaction aborts after so many seconds. The default is the gateway's.
    `retries`: how often a function runs again after a conflict or a lost connection, if nothing has committed.
    `waiting_rule`: with False on the outermost block, a lock or a row in one database says nothing about the others.
    `separate_branches`: a service may be called several times, although its calls do not see each other's changes.
    `isolation`, `read_only`: the mode of the transaction in each database. Only the outermost block can set them.
    """
    if len(aliases) == 1 and callable(aliases[0]):
        return atomic(
            using=using,
            savepoint=savepoint,
            durable=durable,
            timeout=timeout,
            retries=retries,
            waiting_rule=waiting_rule,
            separate_branches=separate_branches,
            isolation=isolation,
            read_only=read_only,
        )(aliases[0])
    aliases = (using, *aliases) if using else aliases or (DEFAULT_DB_ALIAS,)
    if not all(isinstance(alias, str) for alias in aliases):
        raise TypeError('Name each database in an argument of its own: atomic("default", "stock").')
    if timeout is not None and not 0 < timeout <= TIMEOUT_MAX:
        raise ValueError(f"The timeout must be above 0, and at most {TIMEOUT_MAX} seconds.")
    if not isinstance(retries, int) or retries < 0:
        raise ValueError("retries must be a whole number, and at least 0.")
    if isolation not in (None, *get_args(Isolation)):
        raise ValueError(f"isolation must be one of: {', '.join(get_args(Isolation))}.")
    return Atomic(aliases, savepoint, durable, timeout, retries, waiting_rule, separate_branches, isolation, read_only)

"""`snapshot`, as a context manager and as a decorator."""

import inspect
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import wraps
from types import TracebackType

from django.core.exceptions import ImproperlyConfigured
from django.db import connections
from django.db.models import QuerySet
from django.db.transaction import TransactionManagementError
from django.http import FileResponse, StreamingHttpResponse
from django.template.response import SimpleTemplateResponse
from django.utils.asyncio import async_unsafe

from . import foreign, gateway
from .backend import PactumMixin, current, in_snapshot, thread, tick_of
from .config import independent
from .reading import ADVICE, Reading, check_can_pause


def _database(alias: str) -> PactumMixin:
    if not isinstance(database := connections[alias], PactumMixin):
        raise ImproperlyConfigured(f"Database {alias!r} needs the ENGINE 'pactum_django'.")
    return database


@contextmanager
def _refused(alias: str) -> Iterator[None]:
    """A router may send a read to a database that is not named, such as a replica."""

    def refuse(*_: object) -> None:
        raise TransactionManagementError(
            f"Database {alias!r} is not in the snapshot. Name it, use it outside, or list it in PACTUM_INDEPENDENT."
        )

    database = connections[alias]
    database.execute_wrappers.insert(0, refuse)
    try:
        # With the cursors, for the statements that have no `execute_wrapper`.
        with foreign.replaced(database, {"make_cursor": refuse, "make_debug_cursor": refuse}):
            yield
    finally:
        database.execute_wrappers.remove(refuse)


def _export(readings: list[Reading]) -> list[str | None]:
    """The id of a snapshot for each."""
    databases = [reading.database for reading in readings]
    if any(each.is_for_tests for each in databases):
        return [None] * len(databases)
    for each in databases:
        gateway.check_is_served(each)
    names = [each.connection.info.dbname for each in databases]
    first, distinct = databases[0], list(dict.fromkeys(names))
    ids = gateway.call(first, "snapshot", ",".join(distinct)).split(",")
    readings[0].begin_again(after=first.rollback)
    return [ids[distinct.index(name)] for name in names]


@async_unsafe
@contextmanager
def _block(aliases: tuple[str, ...]) -> Iterator[None]:
    databases, shared = [_database(alias) for alias in aliases], current()
    if in_snapshot():
        for database in databases:
            if not database.reading:
                raise TransactionManagementError(f"The outer snapshot must name {database.alias!r} too.")
        yield
        return
    if shared:
        shared.branches.check()
        if shared.branches.is_global:
            raise TransactionManagementError(f"The open transaction spans databases or services already. {ADVICE}")
    for database in databases:
        check_can_pause(database)
    readings = [Reading(database) for database in databases]
    try:
        thread.shared, thread.in_snapshot = None, True
        with ExitStack() as stack:
            for reading in readings:
                stack.enter_context(reading.paused())
            for reading, exported in zip(readings, _export(readings), strict=True):
                reading.begin(exported)
            for alias in set(connections) - {*aliases, *independent()}:
                stack.enter_context(_refused(alias))
            yield
            for reading in readings:
                reading.check_at_end()
            hooks = [(hook, each) for each in databases if not each.needs_rollback for hook in each.run_on_commit]
    finally:
        thread.shared, thread.in_snapshot = shared, False
    for (_, function, is_robust), database in sorted(hooks, key=lambda each: tick_of(each[0])):
        database.on_commit(function, is_robust)


def _reads_later(result: object) -> bool:
    if isinstance(result, QuerySet):
        return result._result_cache is None
    if isinstance(result, SimpleTemplateResponse) and not result.is_rendered:
        # A response of Django REST framework has data instead of a template.
        return bool(result.template_name) or _reads_later(getattr(result, "data", None))
    if isinstance(result, StreamingHttpResponse):
        return not isinstance(result, FileResponse)
    if isinstance(result, dict | list | tuple):
        parts = result.values() if isinstance(result, dict) else result
        return any(isinstance(each, QuerySet) and _reads_later(each) for each in parts)
    return inspect.isgenerator(result) or inspect.iscoroutine(result)


@dataclass(frozen=True)
class Snapshot:
    """What `snapshot` returns. It may be in use several times."""

    aliases: tuple[str, ...]

    def __enter__(self) -> None:
        entered = _block(self.aliases)
        entered.__enter__()
        thread.snapshots = [*getattr(thread, "snapshots", ()), entered]

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        thread.snapshots.pop().__exit__(kind, error, trace)

    def __call__[**P, R](self, function: Callable[P, R]) -> Callable[P, R]:
        kinds = inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction
        if any(runs_later(function) for runs_later in kinds):
            raise TypeError("A coroutine or generator would run after the snapshot. Decorate a plain function.")

        @wraps(function)
        def run(*args: P.args, **kwargs: P.kwargs) -> R:
            with self:
                result = function(*args, **kwargs)
            if not in_snapshot() and _reads_later(result):
                raise TypeError(
                    f"The returned {type(result).__name__} would read after the snapshot. Use list() or render() "
                    "first. For a streamed response, put a `with` block in its generator."
                )
            return result

        return run


def snapshot(*aliases: str) -> Snapshot:
    """Read-only transactions on these databases. Each transaction of Pactum is in all of them or in none.

    The login of the first one needs the role `pactum_snapshots`, and its gateway must have all of them.
    """
    if not aliases or not all(isinstance(alias, str) for alias in aliases):
        raise TypeError('Name each database in an argument of its own: snapshot("default", "stock").')
    return Snapshot(tuple(dict.fromkeys(aliases)))

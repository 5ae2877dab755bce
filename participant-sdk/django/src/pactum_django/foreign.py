"""A database with another backend cannot join, so its writes are refused."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Any

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.transaction import TransactionManagementError

from .statements import UNWRAPPED, may_write, text


@contextmanager
def replaced(database: BaseDatabaseWrapper, attributes: Mapping[str, object]) -> Iterator[None]:
    before = {name: vars(database)[name] for name in attributes if name in vars(database)}
    vars(database).update(attributes)
    try:
        yield
    finally:
        for name in attributes:
            del vars(database)[name]
        vars(database).update(before)


@contextmanager
def only_reads(database: BaseDatabaseWrapper, root: BaseDatabaseWrapper) -> Iterator[None]:
    def guard(execute: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        # The name of a procedure or a table counts as a write too.
        if guard in database.execute_wrappers and (not args or may_write(text(args[0], database.connection))):
            raise TransactionManagementError(
                f"A write to {database.alias!r} would commit alone. Give it the ENGINE 'pactum_django', "
                "or list it in PACTUM_INDEPENDENT."
            )
        return execute(*args, **kwargs)

    def guarded_cursor(make: Callable[[Any], Any], of_driver: Any) -> Any:
        cursor = make(of_driver)
        for name in UNWRAPPED:
            if hasattr(cursor, name):
                setattr(cursor, name, partial(guard, getattr(cursor, name)))
        return cursor

    methods: dict[str, object] = {
        name: partial(guarded_cursor, getattr(database, name)) for name in ("make_cursor", "make_debug_cursor")
    }
    if not database.in_atomic_block:
        methods["on_commit"] = root.on_commit

    # Not execute_wrapper(), which removes the last one. The program's own may end before this does.
    database.execute_wrappers.insert(0, guard)
    try:
        with replaced(database, methods):
            yield
    finally:
        database.execute_wrappers.remove(guard)

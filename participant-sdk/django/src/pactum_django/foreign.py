"""A database with another backend cannot join, so its writes are refused."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Any

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.transaction import TransactionManagementError, atomic

from . import gateway
from .statements import UNWRAPPED, may_write, text


def engine(database: BaseDatabaseWrapper) -> str:
    return "pactum_django.mysql" if database.vendor == "mysql" else "pactum_django"


def cure(database: BaseDatabaseWrapper) -> str:
    return f"Give it the ENGINE {engine(database)!r}, or list it in PACTUM_INDEPENDENT."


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
    """Any backend's writes are recognised by their words. PostgreSQL is also asked before each commit."""
    is_asked = database.vendor == "postgresql" and database.settings_dict["AUTOCOMMIT"] and not database.in_atomic_block
    commit = database.commit

    def refuse_if(has_written: bool) -> None:
        if has_written:
            raise TransactionManagementError(f"A write to {database.alias!r} would commit alone. {cure(database)}")

    def guard(execute: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        if guard in database.execute_wrappers:
            # The name of a procedure or a table counts as a write too.
            refuse_if(not args or may_write(text(args[0], database.connection)))
            if is_asked and database.autocommit and database.connection.info.parameter_status("in_hot_standby") != "on":
                execute = atomic(database.alias)(execute)
        return execute(*args, **kwargs)

    def guarded_commit() -> None:
        refuse_if(is_asked and gateway.has_written(database, only_tables=True))
        commit()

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
        methods |= {"on_commit": root.on_commit, "commit": guarded_commit}

    # Not execute_wrapper(), which removes the last one. The program's own may end before this does.
    database.execute_wrappers.insert(0, guard)
    try:
        with replaced(database, methods):
            yield
    finally:
        database.execute_wrappers.remove(guard)

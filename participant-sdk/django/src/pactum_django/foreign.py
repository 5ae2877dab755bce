"""A database with another backend cannot join, so its writes are refused."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.transaction import TransactionManagementError

from .statements import may_write


@contextmanager
def only_reads(database: BaseDatabaseWrapper, root: BaseDatabaseWrapper) -> Iterator[None]:
    def guard(execute: Callable[..., Any], sql: Any, *rest: Any) -> Any:
        if may_write(str(sql)):
            raise TransactionManagementError(
                f"A write to {database.alias!r} would commit alone. Give it the ENGINE 'pactum_django', "
                "or list it in PACTUM_INDEPENDENT."
            )
        return execute(sql, *rest)

    # Not execute_wrapper(), which removes the last one. The program's own may end before this does.
    database.execute_wrappers.insert(0, guard)
    if not database.in_atomic_block:
        vars(database)["on_commit"] = root.on_commit
    try:
        yield
    finally:
        vars(database).pop("on_commit", None)
        database.execute_wrappers.remove(guard)

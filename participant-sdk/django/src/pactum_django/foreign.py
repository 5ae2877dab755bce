"""A database with another backend cannot join, so its writes are refused."""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.transaction import TransactionManagementError

NOT_CODE = re.compile(r"""'[^']*'|"[^"]*"|`[^`]*`|--[^\n]*|/\*.*?\*/""", re.DOTALL)
READ = re.compile(r"[\s(]*(select|with|values|show|explain|pragma|set|begin|savepoint|release|rollback)\b", re.I)
WRITE = re.compile(r"\b(into|update|delete|merge|create|drop|alter|truncate(?!\s*\())\b", re.I)
LOCK = re.compile(r"\bfor\s+(no\s+key\s+)?update\b", re.I)


def may_write(sql: str) -> bool:
    """Judges by the words alone. So a function that writes inside a SELECT is not seen."""
    code = LOCK.sub(" ", NOT_CODE.sub(" ", sql))
    return any(not READ.match(each) or WRITE.search(each) for each in code.split(";") if each.strip())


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

"""Nested blocks: parts of a transaction that can roll back alone, by a savepoint in each database."""

from __future__ import annotations

from contextlib import suppress
from contextvars import ContextVar
from typing import TYPE_CHECKING

from .errors import Aborted

if TYPE_CHECKING:
    from .transactions import Transaction

#: The innermost nested block that the current task or thread is in.
innermost: ContextVar[Savepoint | None] = ContextVar("pactum_savepoint", default=None)


class Savepoint:
    """A savepoint in all databases. `begin_nested()` returns it in place of a `SessionTransaction`."""

    nested = True

    def __init__(self, transaction: Transaction) -> None:
        transaction.flush()
        self.transaction, self.parent = transaction, innermost.get()
        self.hooks_before, self.enlisted_before = len(transaction.hooks), len(transaction.enlisted)
        self.is_active = True

        transaction.savepoints.append(self)
        innermost.set(self)
        transaction.refuse_mixed_forms()
        with transaction.essential():
            for session in transaction.sessions:
                session.pactum.push()

    def __enter__(self) -> Savepoint:
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        if error_type:
            self.rollback()
        elif self.is_active:
            self.commit()

    def commit(self) -> None:
        try:
            self._check()
            self.transaction.flush()
        except BaseException:
            self.rollback()
            raise

        with self.transaction.essential():
            for session in self.transaction.sessions:
                session.pactum.release()
        self._leave()

    def rollback(self) -> None:
        if not self.is_active:
            return
        transaction = self.transaction
        del transaction.hooks[self.hooks_before :]
        if len(transaction.enlisted) > self.enlisted_before:
            transaction.doom(Aborted("a nested block has failed, and no savepoint can undo its call to a service"))

        # If the rollback fails, the transaction aborts. Suppress that error, so that it does not hide the one that
        # caused the rollback.
        with suppress(Exception), transaction.essential():
            self._check()
            for session in transaction.sessions:
                session.pactum.roll_back()
        self._leave()

    def _check(self) -> None:
        self.transaction.check_idle()
        if innermost.get() is not self:
            self.transaction.refuse("end each nested block once, and before the block around it")

    def _leave(self) -> None:
        self.is_active = False
        self.transaction.savepoints.remove(self)
        innermost.set(self.parent)

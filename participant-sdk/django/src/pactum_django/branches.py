"""The local transactions of a shared one. When a second one locks or writes, they become branches at the gateway."""

import math
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from django.db import Error

from . import gateway, tenants
from .backend import PactumMixin
from .errors import Aborted, OutcomeUnknown, sqlstate
from .gateway import Status
from .order import CommitOrder

_ASK_AGAIN = "Ask again: pactum_django.outcome({!r})"

#: For the outcomes that another question does not change.
_ADVICE = {
    "forgotten": "It is too old for the log, or the log was restored or is another one. If the request has an "
    "idempotency key, send it again. Otherwise look at its rows.",
    "heuristic": "An operator must compare the databases: pactum tx show {}",
}


class Branches:
    def __init__(self, root: PactumMixin, begun: list[PactumMixin], caller: str | None, is_test: bool) -> None:
        self.root, self.begun = root, begun
        #: Those that may have locks or changes.
        self.holders = set(begun)
        self.order = CommitOrder(begun)
        #: Tests have no gateway. Their databases commit one after the other.
        self.is_test = is_test
        #: Whether another service has the root. A commit then only prepares.
        self.has_caller = caller is not None
        self.context = caller
        #: Whether it has begun at the gateway, or would have outside of tests.
        self.is_global = self.has_caller
        self.deadline: float | None = None
        #: What called services have returned.
        self.remote: list[str] = []
        self.failure: BaseException | None = None
        self.may_have_committed = False
        #: Statements that should have freed locks of a session, with their parameters. No rollback frees these locks.
        self.unlocks: list[tuple[PactumMixin, str, Any]] = []
        self._has_committed = False
        self._joined: dict[PactumMixin, str] = {}
        self._in_transaction: set[PactumMixin] = set()
        self._hooks_can_run = not self.has_caller or is_test

    @property
    def enlisted(self) -> str:
        return ",".join([*self._joined.values(), *self.remote])

    def fail(self, error: BaseException) -> None:
        """The transaction can only abort, even if the program catches the error."""
        self.failure = self.failure or error

    @contextmanager
    def or_abort(self) -> Iterator[None]:
        try:
            yield
        except BaseException as error:
            self.fail(error)
            raise

    def check(self) -> None:
        # The driver would begin a new transaction, which would commit alone.
        for member in self._in_transaction:
            if gateway.status(member) == Status.IDLE:
                self.may_have_committed = True
                raise OutcomeUnknown(f"The program has ended the transaction of {member.alias!r} through the driver.")
        if self.failure:
            raise Aborted(f"The transaction cannot commit: {self.failure}") from self.failure

    def check_statements(self, members: Iterable[PactumMixin]) -> None:
        """Raises the error of a local transaction that has failed. PostgreSQL would answer its COMMIT with success."""
        for member in members:
            if member in self.begun and gateway.status(member) in (Status.FAILED, Status.LOST):
                gateway.run(member, "SELECT 1")

    def has_run(self, member: PactumMixin) -> None:
        self._in_transaction.add(member)

    def name(self, members: list[PactumMixin]) -> None:
        """A block has named several databases."""
        self.order.named(members)
        self.holders.update(members)
        # A test may have no access to all of them.
        for member in [] if self.is_test else members:
            self.begin(member)

    def join_for_commit(self) -> None:
        """The servers know whether what looked like a read has written."""
        if len(self.begun) > 1 and not (self.context or self.is_test):
            self.holders.update([each for each in self.begun if each not in self.holders and gateway.has_written(each)])
        # A caller needs a branch, even if no database was used.
        if self.has_caller:
            self.join_all()
        self.join_if_needed()

    def join_if_needed(self) -> None:
        has_others = len(self.holders) > 1 or self.context or self.deadline
        if self.holders if self.has_caller else has_others:
            self.join_all()

    def join_all(self) -> None:
        self.is_global = True
        self.root, *others = self.order.fix(self.begun, self.root)
        if self.is_test:
            return
        with self.or_abort():
            self.begin(self.root)
            if not self.context:
                seconds = math.ceil(self.deadline - time.monotonic()) if self.deadline else None
                if seconds is not None and seconds <= 0:
                    raise Aborted("The timeout has passed.")
                self.context = gateway.call(self.root, "begin", seconds)
                self.has_run(self.root)
            for member in [self.root, *others] if self.has_caller else others:
                if member not in self._joined:
                    self._joined[member] = gateway.call(member, "join", self.context)
                    self.has_run(member)

    def begin(self, member: PactumMixin) -> None:
        self.check()
        if member not in self.begun:
            if not member.test_blocks:
                with member.unshared():
                    member.set_autocommit(False, force_begin_transaction_with_broken_autocommit=True)
            self.begun.append(member)

    def withdraw(self, member: PactumMixin) -> None:
        """Rolls one database back. It can join again."""
        if member in self.begun:
            with member.unshared():
                member.rollback()
                member.set_autocommit(True)
            self.begun.remove(member)
            self._joined.pop(member, None)
            self._in_transaction.discard(member)

    def commit(self) -> None:
        members = [each for each in self.begun if not each.test_blocks]
        if self.is_test and len(members) > 1:
            for member in members:
                member.check_constraints()
        if self.has_caller or self.is_test:
            for member in reversed(members):
                member.commit()
        elif self.context:
            # Only now, so that no rollback to a savepoint follows.
            receipt = gateway.call(self.root, "include", self.enlisted) if self.enlisted else self.context
            for member in reversed(self._joined):
                member.commit()
            self._commit_last(self.root, receipt)
        elif members:
            *readers, last = sorted(members, key=self.holders.__contains__)
            for reader in readers:
                reader.commit()
            self._commit_last(last, None)
        self.may_have_committed = self._has_committed = True

    def _commit_last(self, member: PactumMixin, receipt: str | None) -> None:
        self.may_have_committed = True
        try:
            member.commit()
        except Error as error:
            if (
                gateway.status(member) != Status.LOST
                and sqlstate(error) not in ("", "08007")
                or sqlstate(error).startswith("40")
            ):
                self.may_have_committed = False
                raise
            member.close()
            outcome = "unknown"
            with suppress(Error):
                outcome = gateway.outcome(receipt, using=member.alias) if receipt else outcome
            if outcome == "aborted":
                self.may_have_committed = False
                raise Aborted("The answer to the COMMIT was lost, and the transaction has aborted.") from error
            if outcome != "committed":
                advice = _ADVICE.get(outcome, _ASK_AGAIN).format(receipt)
                ask = f" Its outcome is {outcome!r}. {advice}" if receipt else ""
                raise OutcomeUnknown(f"The transaction may have committed.{ask}", receipt) from error

    def close(self) -> None:
        """Rolls back what is open, and returns to autocommit."""
        for member in reversed(self.begun):
            if member.connection and not member.test_blocks:
                try:
                    # A failed COMMIT leaves nothing open, but the backend must learn that its settings are undone.
                    if not self._has_committed or gateway.status(member) != Status.IDLE:
                        member.rollback()
                    member.set_autocommit(True)
                except Error:
                    member.close()
        for member, sql, values in self.unlocks:
            with suppress(Error), member.cursor() as cursor:
                cursor.execute(sql, values)

    def check_hooks_can_run(self) -> None:
        """A called service must be allowed to ask for the outcome."""
        if not self._hooks_can_run:
            self.begin(self.root)
            with self.or_abort():
                gateway.call(self.root, "outcome", self.context)
            self._hooks_can_run = True

    def after_commit(self, hooks: Callable[[], None]) -> None:
        if self.has_caller and self.context and not self.is_test:
            gateway.when_committed(self.context, self.root.alias, tenants.carried(hooks))
        else:
            hooks()

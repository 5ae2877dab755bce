"""The local transactions of a shared one. With the second, they become branches at the gateway."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress

from django.db import Error

from . import gateway
from .backend import PactumMixin
from .errors import Aborted, OutcomeUnknown, sqlstate
from .gateway import Status


class Branches:
    def __init__(self, root: PactumMixin, begun: list[PactumMixin], caller: str | None, is_test: bool) -> None:
        self.root, self.begun = root, begun
        #: Tests have no gateway. Their databases commit one after the other.
        self.is_test = is_test
        #: Whether another service has the root. A commit then only prepares.
        self.has_caller = caller is not None
        self.context = caller
        self.timeout: int | None = None
        #: What called services have returned.
        self.remote: list[str] = []
        self.failure: BaseException | None = None
        self.may_have_committed = False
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
                self.fail(Aborted(f"A COMMIT or ROLLBACK by hand has ended the transaction of {member.alias!r}."))
        if self.failure:
            raise Aborted(f"The transaction cannot commit: {self.failure}") from self.failure

    def check_statements(self, members: Iterable[PactumMixin]) -> None:
        """Raises the error of a local transaction that has failed. PostgreSQL would answer its COMMIT with success."""
        for member in members:
            if member in self.begun and gateway.status(member) in (Status.FAILED, Status.LOST):
                gateway.run(member, "SELECT 1")

    def has_run(self, member: PactumMixin) -> None:
        self._in_transaction.add(member)

    def use(self, member: PactumMixin) -> None:
        self.check()
        self._begin(member)
        if len(self.begun) > 1 or self.context or self.timeout:
            self.join_all()

    def join_all(self) -> None:
        if self.is_test:
            return
        with self.or_abort():
            if not self.context:
                self._begin(self.root)
                self.context = gateway.call(self.root, "begin", self.timeout)
                self.has_run(self.root)
            for member in self.begun:
                if member not in self._joined and (self.has_caller or member is not self.root):
                    self._joined[member] = gateway.call(member, "join", self.context)
                    self.has_run(member)

    def _begin(self, member: PactumMixin) -> None:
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
            (only,) = members
            self._commit_last(only, None)
        self.may_have_committed = True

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
                ask = f" Its outcome is {outcome!r}. Ask again: pactum_django.outcome({receipt!r})" if receipt else ""
                raise OutcomeUnknown(f"The transaction may have committed.{ask}", receipt) from error

    def close(self) -> None:
        """Rolls back what is open, and returns to autocommit."""
        for member in reversed(self.begun):
            if member.connection and not member.test_blocks:
                try:
                    if gateway.status(member) != Status.IDLE:
                        member.rollback()
                    member.set_autocommit(True)
                except Error:
                    member.close()

    def check_hooks_can_run(self) -> None:
        """A called service must be allowed to ask for the outcome."""
        if not self._hooks_can_run:
            self.use(self.root)
            with self.or_abort():
                gateway.call(self.root, "outcome", self.context)
            self._hooks_can_run = True

    def after_commit(self, hooks: Callable[[], None]) -> None:
        if self.has_caller and self.context and not self.is_test:
            gateway.when_committed(self.context, self.root.alias, hooks)
        else:
            hooks()

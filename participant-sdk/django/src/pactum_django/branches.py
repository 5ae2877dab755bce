"""The local transactions of a shared one. When a second one locks or writes, they become branches at the gateway.

MySQL cannot turn a running transaction into a branch. So there the first use makes the transaction global.
"""

import logging
import math
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from django.db import Error, NotSupportedError
from django.db.transaction import TransactionManagementError

from . import gateway, origin, statements, testing
from .backend import PactumMixin, Work
from .config import job_queue
from .errors import GENERAL, Aborted, OutcomeUnknown, is_outage, sqlstate
from .gateway import Status
from .hooks import when_committed, when_visible
from .raw_savepoints import REFUSAL, RawSavepoints
from .traces import EndSpan
from .waiting import program

logger = logging.getLogger("pactum_django")

#: With these tags, the server says that a statement has taken locks.
_LOCKING = "INSERT", "UPDATE", "DELETE", "MERGE", "LOCK"

_LIMIT_WAITS = "SELECT CASE current_setting('lock_timeout') WHEN '0' THEN set_config('lock_timeout', '30s', true) END"

_TOO_LATE = (
    "A plain atomic block has already worked in {!r}, and MySQL cannot make that a part of a larger transaction. "
    "Make pactum_django.atomic the outermost block, or add the middleware pactum_django.AtomicRequests."
)

_ASK_AGAIN = "Ask again: pactum_django.outcome({!r})"

#: For the outcomes that another question does not change.
_ADVICE = {
    "forgotten": "It is too old for the log, or the log was restored or is another one. If the request has an "
    "idempotency key, send it again. Otherwise look at its rows.",
    "heuristic": "An operator must compare the databases: pactum tx show {}",
}


def _has_begun(member: PactumMixin) -> bool:
    """Whether its server has run a statement or set a savepoint in the open transaction."""
    # The first two blocks set no savepoint: the one that `share` has inserted, and the program's outermost one.
    return member.work != Work.NONE or len(member.atomic_blocks) > member.test_blocks + 2


class Branches:
    def __init__(
        self, members: list[PactumMixin], root: PactumMixin, begun: list[PactumMixin], caller: str | None
    ) -> None:
        self.root, self.begun = root, begun
        #: Those that have locks or changes, and those that had none at their last statement.
        self._holders: set[PactumMixin] = set()
        self._readers: set[PactumMixin] = set()
        #: Those in MySQL that have worked before the shared transaction began, and so cannot become branches.
        self._ordinary = [each for each in begun if each.vendor == "mysql" and _has_begun(each)]
        #: The options of `SET TRANSACTION` for each database.
        self.modes: list[str] = []
        #: Those whose waits for a lock have a limit, which a rollback to a savepoint may undo.
        self.limited: set[PactumMixin] = set()
        #: The commit order, from the one that commits last: as blocks have named it, and then by the first use.
        self._named, self._used = list(begun), list(begun)
        self._queue = [each for each in members if each.alias == job_queue() and caller is None]
        self._has_several_names = False
        #: Tests have no gateway. Their databases commit one after the other.
        self.is_test = any(each.is_for_tests for each in members)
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
        self._are_separate = False
        self._raw_savepoints = RawSavepoints()
        #: For each database, the helper that its gateway was last told of.
        self._helpers: dict[PactumMixin, str] = {}
        self._has_committed = False
        self._joined: dict[PactumMixin, str] = {}
        self._in_transaction: set[PactumMixin] = set()
        self._hooks_can_run = not self.has_caller or self.is_test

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

    def name(self, members: list[PactumMixin]) -> None:
        """A block of Pactum has begun."""
        self.place(members)
        if len(members) > 1:
            self._named += [each for each in members if each not in self._named]
            self._has_several_names = True
            # A test may have no access to all of them.
            for member in [] if self.is_test else members:
                self.begin(member)

    def declare_separate(self) -> None:
        """A database may have several local transactions. The gateway must know that from the start."""
        if self.context and not gateway.has_separate_branches(self.context):
            raise TransactionManagementError(
                "separate_branches=True comes too late. Give it to the outermost block, in the first service."
            )
        self._are_separate = True

    def announce(self, member: PactumMixin, helper: str) -> None:
        """Tells the gateway to which helper's transaction the next statements belong."""
        is_due = self._helpers.get(member, "") != helper and member in self.begun and not self.is_test
        if (
            is_due
            and member.vendor == "postgresql"
            and gateway.status(member) in (Status.IDLE, Status.BUSY, Status.OPEN)
        ):
            with self.or_abort():
                gateway.run(member, f"/*pactum_helper={helper}*/ SHOW transaction_read_only")
            self._helpers[member] = helper

    def place(self, members: list[PactumMixin]) -> None:
        self._used += [each for each in members if each not in self._used]

    def before_work(self, member: PactumMixin) -> None:
        """Comes before a database's first savepoint or statement."""
        if member.vendor == "mysql" and member not in self._ordinary and not self.has_joined(member):
            self._readers.discard(member)
            self.join_all(except_readers=True)

    def before_statement(self, member: PactumMixin, sql: str) -> None:
        """Joins now if the statement can close a deadlock across databases, since only those of branches are found.

        If its words hide a lock, a time limit ends the deadlock, and it joins later.
        """
        if statements.ends_transaction(sql):
            self.fail(Aborted("COMMIT and ROLLBACK are not allowed inside an atomic block."))
            self.check()
        if self._raw_savepoints.undoes_half(member.alias, sql, len(self.remote)):
            self.fail(Aborted(REFUSAL))
            self.check()
        if statements.is_no_query(sql):
            return
        self._readers.discard(member)
        if self._must_join:
            self.join_all(except_readers=True)
        elif any(self._holds(other) for other in self.begun if other is not member):
            if member in self._holders or statements.takes_lock(sql) or member.vendor != "postgresql":
                self.join_all()
            elif member not in self.limited:
                gateway.run(member, _LIMIT_WAITS)
                self.limited.add(member)

    def has_run(self, member: PactumMixin, tag: str = "") -> None:
        self._in_transaction.add(member)
        if tag.startswith(_LOCKING):
            self._holders.add(member)

    def has_joined(self, member: PactumMixin) -> bool:
        return member in self._joined or member is self.root and self.context is not None and not self.has_caller

    @property
    def _must_join(self) -> bool:
        return self.is_global or self._has_several_names or self.deadline is not None

    def _holds(self, member: PactumMixin) -> bool:
        if member.vendor != "postgresql":
            return not self.is_test or member in self._ordinary
        if member not in self._holders | self._readers and gateway.status(member) == Status.OPEN:
            (self._holders if gateway.locks(member) > member.locks_before else self._readers).add(member)
        return member in self._holders

    def join_for_commit(self) -> None:
        """An ordinary commit is enough if the servers say that all databases but one have only read."""
        if program.behind and (self.has_caller or self.remote or any(map(gateway.has_written, self.begun))):
            raise program.refusal()
        # The program may have used the driver's connection.
        self._readers.clear()
        candidates = list(self.begun)
        for member in [] if self._must_join else self.begun:
            if len(candidates) > 1 and gateway.status(member) != Status.BUSY and not self._holds(member):
                candidates.remove(member)
        self._holders.update(candidates)
        if self._must_join or len(candidates) > 1:
            self.join_all()
        if self.is_test and self.is_global:
            self._refuse_as_in_production()

    def _refuse_as_in_production(self) -> None:
        for member in self.begun:
            if member not in self._queue and testing.obstacles(member) > member.obstacles_before:
                raise NotSupportedError(testing.REFUSAL.format(member.alias))

    def join_all(self, except_readers: bool = False) -> None:
        """A join takes the snapshot. So those without locks may wait, if no other must join after them."""
        self.is_global = True
        for member in self._ordinary:
            with self.or_abort():
                raise TransactionManagementError(_TOO_LATE.format(member.alias))
        if self.is_test:
            return
        order = dict.fromkeys([*self._queue, *self._named, *self._used, self.root])
        while except_readers and ((last := next(reversed(order))) in self._readers or last not in self.begun):
            del order[last]
        with self.or_abort():
            if not (self._joined if self.has_caller else self.context):
                self.root = next(iter(order))
            # Even if it was not used. A caller needs a branch, and the root's place cannot be taken later.
            self.begin(self.root)
            if not self.context:
                self._begin_at_gateway()
            for member in order:
                if member in self.begun and member not in self._joined and (self.has_caller or member is not self.root):
                    self._joined[member] = self._join(member)
                    self.has_run(member)

    def _join(self, member: PactumMixin) -> str:
        """Returns the branch's entry for the root. MySQL tells that only at the end."""
        if member.vendor != "mysql":
            return gateway.call(member, "join", self.context, "" if self.has_caller else gateway.WITH_ROOT)
        member.is_entered = True
        gateway.enter(member, context=self.context)
        return ""

    def _begin_at_gateway(self) -> None:
        seconds = math.ceil(self.deadline - time.monotonic()) if self.deadline else None
        if seconds is not None and seconds <= 0:
            raise Aborted("The timeout has passed.")
        if self.root.vendor == "mysql":
            self.root.is_entered = True
            options = {"timeout_ms": seconds and seconds * 1000, "branches": self._are_separate and "separate"}
            self.context = gateway.enter(self.root, name=origin.name(), **options)
        else:
            if self._queue:
                gateway.run(self.root, gateway.WITHOUT_ORDER)
            self.context = gateway.call(self.root, "begin_separate" if self._are_separate else "begin", seconds)
        self.has_run(self.root)

    def begin(self, member: PactumMixin) -> None:
        self.check()
        if member not in self.begun:
            if member.test_blocks:
                member.begin_in_test()
            else:
                with member.unshared():
                    member.set_autocommit(False, force_begin_transaction_with_broken_autocommit=True)
            self.begun.append(member)
            self._readers.add(member)
            self.place([member])
            if self.modes and member.vendor in gateway.PORTS and not member.test_blocks:
                with self.or_abort():
                    gateway.run(member, f"SET TRANSACTION {', '.join(self.modes)}")

    def withdraw(self, member: PactumMixin) -> None:
        """Rolls one database back. It can join again."""
        if member in self.begun:
            with member.unshared():
                member.rollback()
                member.set_autocommit(True)
            self.begun.remove(member)
            self._joined.pop(member, None)
            self._helpers.pop(member, None)
            self._in_transaction.discard(member)

    def end(self, commit: bool) -> None:
        """Commits or rolls back, within a span of the current trace."""
        if not commit:
            name, outcome = "pactum abort", "aborted"
        elif self.has_caller:
            name, outcome = "pactum prepare", "prepared"
        else:
            name, outcome = "pactum commit", "committed"

        span = EndSpan(name, self.context)
        try:
            try:
                if commit:
                    self.commit()
            finally:
                self.close()
        except BaseException as error:
            span.end("unknown" if self.may_have_committed else "aborted", error, is_error=True)
            raise
        span.end(outcome, self.failure)

    def commit(self) -> None:
        members = [each for each in self.begun if not each.test_blocks]
        if self.is_test and len(members) > 1:
            for member in members:
                if member.features.can_defer_constraint_checks:
                    member.check_constraints()
            # Deferred triggers have run only now.
            if self.is_global:
                self._refuse_as_in_production()
        for member in self._joined:
            if member.is_entered:
                self._joined[member] = gateway.call(member, "finish", "")

        if self.has_caller or self.is_test:
            for member in reversed(members):
                member.commit()
        elif self.context and program.behind:
            # Nothing was written, and the gateway would prepare no such branch.
            self.context = None
        elif self.context:
            # Only now, so that no rollback to a savepoint follows.
            is_due = self.enlisted or self.root.vendor == "mysql"
            receipt = gateway.include(self.root, self.enlisted) if is_due else self.context
            for member in reversed(self._joined):
                member.commit()
            self._decide(self.root, receipt)
        elif members:
            *readers, writer = sorted(members, key=self._holders.__contains__)
            self._decide(writer, None)
            # Only now, since one may have a NOTIFY about those rows.
            for reader in readers:
                try:
                    reader.commit()
                except Error:
                    logger.warning("The transaction has committed, but %r is lost.", reader.alias, exc_info=True)
        self.may_have_committed = self._has_committed = True

    def _decide(self, member: PactumMixin, receipt: str | None) -> None:
        self.may_have_committed = True
        try:
            member.commit()
        except Error as error:
            if (
                gateway.status(member) != Status.LOST
                and sqlstate(error) not in ("", "08007", GENERAL)
                or sqlstate(error).startswith("40")
            ):
                self.may_have_committed = False
                raise
            member.close()
            outcome = "unknown"
            with suppress(Error):
                outcome = gateway.lost_outcome(receipt, member.alias, error) if receipt else outcome
            if outcome == "aborted":
                self.may_have_committed = False
                raise Aborted("The answer to the COMMIT was lost, and the transaction has aborted.") from error
            if outcome != "committed":
                advice = _ADVICE.get(outcome, _ASK_AGAIN).format(receipt)
                ask = f" Its outcome is {outcome!r}. {advice}" if receipt else ""
                cause = f"\n{error}" if is_outage(error) else ""
                raise OutcomeUnknown(f"The transaction may have committed.{ask}{cause}", receipt) from error

    def close(self) -> None:
        """Rolls back what is open, and returns to autocommit."""
        if self.is_global:
            program.end_transaction(gateway.databases_in(",".join(self.remote)))
        for member in reversed(self.begun):
            if member.connection and not member.test_blocks:
                try:
                    # A failed COMMIT leaves nothing open, but the backend must learn that its settings are undone.
                    is_open = member.is_entered if member.vendor == "mysql" else gateway.status(member) != Status.IDLE
                    if is_open or not self._has_committed:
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
        if self.is_test or not self.context:
            hooks()
        elif self.has_caller:
            when_committed(self.context, self.root.alias, hooks)
        else:
            when_visible(self.context, self.root.alias, hooks)

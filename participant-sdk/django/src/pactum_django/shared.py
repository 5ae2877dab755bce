"""Makes the atomic blocks of several databases those of one transaction.

Nothing reconnects inside a request, since a new session would lack the settings and locks of the old one.
"""

import itertools
import logging
import sys
from collections.abc import Collection
from contextlib import ExitStack
from dataclasses import dataclass, field

from django.db import Error, connections
from django.db.transaction import TransactionManagementError

from . import foreign, statements
from .backend import BEGINNING, PREFIX, Hook, PactumMixin, thread, tick_of
from .branches import Branches
from .config import independent
from .errors import Aborted

logger = logging.getLogger("pactum_django")


@dataclass(eq=False)
class Level:
    """An atomic block, or a savepoint that the program has made."""

    owner: PactumMixin
    sid: str
    #: For each database that was used inside: the savepoint before that. Several levels may have the same.
    savepoints: dict[PactumMixin, str] = field(default_factory=dict)
    #: The databases in which it is a transaction without Pactum. `None` stands for that of its owner.
    databases: Collection[PactumMixin] | None = None
    has_called_service: bool = False
    is_rolled_back: bool = False
    #: The exception in whose handler it began.
    handling: BaseException | None = field(default_factory=lambda: sys.exc_info()[1])


class SharedTransaction:
    """Lasts from the first block of Pactum to the end of the outermost block on any database.

    A database is connected, and gets its savepoints, only when it is used.
    """

    def __init__(self, first: PactumMixin, without: Collection[str], caller: str | None) -> None:
        covered = [each for each in connections.all() if each.alias not in {*independent(), *without}]
        self.aliases = set(connections)
        self.members = [each for each in covered if isinstance(each, PactumMixin)]
        for member in self.members:
            member.check_can_share()
        opened = {
            tick: Level(each, sid, {each: sid}) for each in self.members for sid, tick in each.share(self).items()
        }
        self.levels = [opened[tick] for tick in sorted(opened)]
        for inner, outer in itertools.pairwise(reversed(self.levels)):
            outer.savepoints = {**inner.savepoints, **outer.savepoints}
        begun = list(dict.fromkeys(level.owner for level in self.levels))
        root = begun[0] if begun else first
        self.branches = Branches(self.members, root, begun, caller)
        #: Django's flag, for all databases, and whether `set_rollback` has set it.
        self.needs_rollback = False
        self.is_rollback_asked = False
        #: The flag before Django last set it. A block clears it before its rollback.
        self.needed_rollback = False
        #: An error for the end of the outermost block, which would roll back in silence.
        self.unreported: Aborted | None = None
        self.has_waiting_rule = True
        self._names = (f"{PREFIX}{number}" for number in itertools.count())
        #: For each database, its open block with savepoint=False that is a helper, and the helper's name.
        self._bare: dict[PactumMixin, tuple[object, str]] = {}
        self._guards = ExitStack()
        for each in covered:
            if each not in self.members:
                self._guards.enter_context(foreign.only_reads(each, root))
        thread.shared = self

    def open(self, member: PactumMixin) -> None:
        """Begins its local transaction and the savepoints."""
        if member not in self.branches.begun:
            self.branches.place([level.owner for level in self.levels[1:]])
        self.branches.begin(member)
        self.branches.before_work(member)
        if not member.test_blocks:
            self.levels[0].savepoints.setdefault(member, BEGINNING)
        if member not in self.levels[-1].savepoints:
            with member.own_savepoints(are_counted=member is self.levels[-1].owner):
                name = str(member.savepoint())
            for level in self.levels:
                level.savepoints.setdefault(member, name)

    def atomic_for_requests(self) -> list[PactumMixin]:
        return [each for each in self.members if each.settings_dict["ATOMIC_REQUESTS"]]

    def announce(self, member: PactumMixin, sql: str = "") -> None:
        """An inner block that is the first on its database is a *helper's transaction*, with its own local settings."""
        covering = (
            each for each in self.levels if member in ([each.owner] if each.databases is None else each.databases)
        )
        level = next(covering, None)
        # A block with savepoint=False has no level. The ORM uses many, so it gets a name only for a setting.
        bare = next((each for each in member.atomic_blocks if not each.savepoint), None)
        if self._bare.get(member, (None, ""))[0] is not bare:
            self._bare.pop(member, None)
        if bare and not level and member not in self._bare and statements.ENDS_WITH_TRANSACTION.search(sql):
            self._bare[member] = bare, next(self._names)

        name = level.sid if level and level is not self.levels[0] else ""
        self.branches.announce(member, self._bare[member][1] if member in self._bare else name)

    def release_savepoints(self, member: PactumMixin) -> None:
        """For a database without work. `open` makes them again.

        Inside one, its isolation level cannot be set, and the gateway cannot renew the snapshot of an early join.
        """
        inner = [level for level in self.levels if level.savepoints.get(member, BEGINNING) != BEGINNING]
        if names := [level.savepoints.pop(member) for level in inner]:
            with member.own_savepoints():
                member.savepoint_commit(names[0])

    def savepoint(self, owner: PactumMixin) -> str:
        self.levels.append(level := Level(owner, next(self._names)))
        try:
            # At once, for libraries that use the driver's connection.
            if owner in self.branches.begun:
                self.open(owner)
        except BaseException:
            self.levels.pop()
            raise
        return level.sid

    def roll_back_to(self, owner: PactumMixin, sid: str) -> None:
        """Raises no error of a database. Django would hide it, and later roll everything back in silence."""
        place = self._place(owner, sid)
        level = self.levels[place]
        del self.levels[place + 1 :]
        self._refuse_silent_rollback(level)
        self.branches.limited.clear()
        level.is_rolled_back, self.is_rollback_asked = True, self.is_rollback_asked and self.needs_rollback
        if level.has_called_service:
            self.branches.fail(Aborted("An inner block was rolled back after it had called a service."))
        for member in self.members:
            member.rollback_exc = None
            dropped = {level, level.savepoints.get(member, level)}
            kept = [] if BEGINNING in dropped else member.run_on_commit
            member.run_on_commit = [hook for hook in kept if dropped.isdisjoint(hook[0])]
        for member, name in level.savepoints.items():
            try:
                with self.branches.or_abort():
                    if name != BEGINNING:
                        with member.own_savepoints(are_counted=member is level.owner):
                            member.savepoint_rollback(name)
                    elif place > 0:
                        self.branches.withdraw(member)
            except Error:
                logger.debug("A rollback to a savepoint has failed, and the transaction aborts.", exc_info=True)

    def release(self, owner: PactumMixin, sid: str) -> None:
        """After an error, Django rolls the level back and releases it again."""
        place = self._place(owner, sid)
        level, outer = self.levels[place], self.levels[place - 1].savepoints if place else {}
        if place == 0 and not level.is_rolled_back:
            if any(each.savepoint_ids and not each.test_blocks for each in self.members):
                self.branches.fail(Aborted("The outermost atomic block has ended before an inner one."))
            self.branches.check()
        # After an abort at the gateway, a transaction stays failed although the level was rolled back.
        if not level.is_rolled_back:
            self.branches.check_statements(level.savepoints)
            if place == 0:
                self.branches.join_for_commit()
        if not self.branches.failure:
            for member, name in level.savepoints.items():
                if name not in (BEGINNING, outer.get(member)):
                    with member.own_savepoints(are_counted=member is level.owner):
                        member.savepoint_commit(name)
        del self.levels[place:]
        if place == 0:
            self.end(commit=not level.is_rolled_back)
        elif not self.branches.failure:
            for member in level.savepoints:
                self.announce(member)

    def check_no_error_was_caught(self) -> None:
        if self.needs_rollback and not self.is_rollback_asked:
            raise self._caught_error()

    def _refuse_silent_rollback(self, level: Level) -> None:
        """After a caught error, Django rolls a block back in silence. That must not take other databases' work."""
        was_flagged, self.needed_rollback = self.needed_rollback and not self.needs_rollback, False
        is_silent = was_flagged and not self.is_rollback_asked and sys.exc_info()[1] in (None, level.handling)
        if is_silent and (level.has_called_service or level.savepoints.keys() - {level.owner}):
            self.branches.fail(error := self._caught_error())
            self.unreported = error if level is self.levels[0] else None

    def _caught_error(self) -> Aborted:
        error = Aborted("The block is rolled back, because an error was caught in it without an inner atomic block.")
        error.__cause__ = next((each.rollback_exc for each in self.members if each.rollback_exc), self.branches.failure)
        return error

    def end(self, commit: bool) -> None:
        # In a TestCase, hooks stay for captureOnCommitCallbacks.
        hooks = sorted(
            (hook for each in self.members if not each.test_blocks for hook in each.run_on_commit), key=tick_of
        )
        thread.shared = None
        self._guards.close()
        for member in self.members:
            member.unshare()
        self.branches.end(commit)
        if commit and hooks:
            self.branches.after_commit(lambda: _run_hooks(hooks))

    def _place(self, owner: PactumMixin, sid: str) -> int:
        for place, level in reversed(list(enumerate(self.levels))):
            if (level.owner, level.sid) == (owner, sid):
                return place
        raise TransactionManagementError(f"The savepoint {sid!r} of {owner.alias!r} is not open.")


def _run_hooks(hooks: list[Hook]) -> None:
    for _, function, is_robust in hooks:
        try:
            function()
        except Exception:
            if not is_robust:
                raise
            logger.exception("The on_commit hook %r has failed.", function)

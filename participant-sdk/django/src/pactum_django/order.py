"""In which order the databases commit. A lock guards the work in those that commit before its own.

Nested plain blocks commit from the inside out, and programs rely on that. The gateway fixes the order when they
join, so it is chosen as late as possible. Work for which it turns out to be wrong is refused.
"""

from collections.abc import Collection

from django.db.transaction import TransactionManagementError

from . import statements
from .backend import PactumMixin


class CommitOrder:
    """Each list here begins with the database that commits last."""

    def __init__(self, outer: list[PactumMixin]) -> None:
        #: Those of plain blocks that were open before Pactum's first.
        self.outer = list(outer)
        self._fixed: list[PactumMixin] = []
        self._by_locks = dict.fromkeys(outer)
        self._by_updates: dict[PactumMixin, None] = {}
        self._by_writes: dict[PactumMixin, None] = {}
        #: The blocks around the latest statement.
        self._open: list[PactumMixin] = []
        #: Those with a lock, also that of an UPDATE.
        self._locked: set[PactumMixin] = set()
        #: Those that a view has locked outside of any block. Such a lock is for the rest of the request.
        self._locked_by_view: set[PactumMixin] = set()
        #: One with a lock, and a database that was read under its lock.
        self._guards: set[tuple[PactumMixin, PactumMixin]] = set()

    def named(self, members: list[PactumMixin]) -> None:
        self._by_locks |= dict.fromkeys(members)

    def runs(self, member: PactumMixin, sql: str, nesting: list[PactumMixin], is_of_orm: bool) -> None:
        """The program is about to run this statement, inside the blocks of `nesting`."""
        self._open, nesting = nesting, [*nesting, member]
        around = self._locked.intersection(nesting[: nesting.index(member)])
        if member not in self._locked_by_view:
            around |= self._locked_by_view
        if statements.takes_lock(sql):
            if not self._open and not is_of_orm:
                self._locked_by_view.add(member)
            self._locked.add(member)
            (self._by_writes if is_of_orm else self._by_locks).update(dict.fromkeys(nesting))
        elif statements.has_word(sql, "select"):
            self._guards.update((guard, member) for guard in around)
        if statements.may_write(sql):
            self._by_writes |= dict.fromkeys(nesting)
            if statements.has_word(sql, "update|delete"):
                self._by_updates |= dict.fromkeys(nesting)
                self._locked.add(member)
            self._check(member, around)

    def _check(self, member: PactumMixin, around: set[PactumMixin]) -> None:
        """A write that depends on no read cannot lose an update."""
        place = self._wanted().index
        for guard in around:
            if (guard, member) in self._guards and place(guard) > place(member):
                raise TransactionManagementError(
                    f"The lock in {guard.alias!r} would not guard this write to {member.alias!r}. "
                    "Earlier work has fixed another commit order. Put all of it in one pactum_django.atomic, "
                    "and name first the database whose locks guard the other."
                )

    def fix(self, begun: Collection[PactumMixin], default: PactumMixin) -> list[PactumMixin]:
        """These databases join now. Returns all that have their place, and the root even if it was not used."""
        wanted = list(dict.fromkeys([*self._wanted(), default, *begun]))
        self._fixed = [each for each in wanted if each is wanted[0] or each in begun]
        return self._fixed

    def _wanted(self) -> list[PactumMixin]:
        return [*self._fixed, *self._by_locks, *self._open, *self._by_updates, *self._by_writes]

"""In which order the databases commit. A lock guards the work in those that commit before its own.

Nested plain blocks commit from the inside out, and programs rely on that. The gateway fixes the order when they
join, so it is chosen as late as possible. Work for which it turns out to be wrong is refused.
"""

from collections.abc import Collection

from django.db.transaction import TransactionManagementError

from .backend import PactumMixin


class CommitOrder:
    """Each list here begins with the database that commits last."""

    def __init__(self, outer: list[PactumMixin]) -> None:
        #: Those of plain blocks that were open before Pactum's first.
        self.outer = list(outer)
        self._fixed: list[PactumMixin] = []
        self._by_locks = dict.fromkeys(outer)
        self._by_writes: dict[PactumMixin, None] = {}
        self._locked: set[PactumMixin] = set()

    def named(self, members: list[PactumMixin]) -> None:
        self._by_locks |= dict.fromkeys(members)

    def locks(self, member: PactumMixin, nesting: list[PactumMixin]) -> None:
        self._locked.add(member)
        self.named([*nesting, member])

    def writes(self, member: PactumMixin, nesting: list[PactumMixin]) -> None:
        nesting = [*nesting, member]
        self._by_writes |= dict.fromkeys(nesting)
        place = self._wanted().index
        for guard in self._locked.intersection(nesting[: nesting.index(member)]):
            if place(guard) > place(member):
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
        return [*self._fixed, *self._by_locks, *self._by_writes]

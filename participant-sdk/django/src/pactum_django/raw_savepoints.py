"""A savepoint that the program sets with SQL covers one database. A rollback to it must not undo half of the work."""

from collections import Counter

from . import statements

REFUSAL = (
    "A savepoint was rolled back in one database alone, although it enclosed work elsewhere. "
    "Use an inner atomic block, which covers all databases."
)


class RawSavepoints:
    def __init__(self) -> None:
        #: How many statements may have written, by the alias of their database.
        self._writes: Counter[str] = Counter()
        #: For each database and name, how much work others had done when the savepoint was set.
        self._set_at: dict[tuple[str, str], int] = {}

    def undoes_half(self, alias: str, sql: str, calls: int) -> bool:
        """Hears each statement. `calls`: how many called services have worked so far."""
        if not (found := statements.BY_HAND.match(sql)):
            if self._set_at and statements.may_write(sql):
                self._writes[alias] += 1
            return False
        savepoint, elsewhere = (alias, found[2].lower()), self._writes.total() - self._writes[alias] + calls
        if not found[1]:
            self._set_at[savepoint] = elsewhere
        return self._set_at.get(savepoint, elsewhere) != elsewhere

"""Judges whether the programs that have committed have had the effect of a serial run."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from .programs import Item, Program

#: Programs, each with the values that it has read.
Committed = Sequence[tuple[Program, list[int]]]


def violations(committed: Committed, rows: Mapping[Item, list[int]]) -> Iterator[str]:
    if not _has_serial_order(committed, Counter()):
        yield "no serial run reads these values"

    # Each write adds one, so all serial runs leave the same rows.
    writes = Counter(item for program, _ in committed for item in program.items("write"))
    for item, found in rows.items():
        if found != (expected := item.rows_after(writes[item])):
            yield f"{item.database}.{item.table} {item.id} has {found}, and a serial run leaves {expected}"


def _has_serial_order(left: Committed, state: Counter[Item]) -> bool:
    """Searches for an order of the programs in which each reads the values that it has really read.

    This relies on a rule of programs.py: a program reads an item at most once, and before it writes that item.
    """
    return not left or any(
        values == [state[item] for item in program.items("read")]
        and _has_serial_order([*left[:place], *left[place + 1 :]], state + Counter(program.items("write")))
        for place, (program, values) in enumerate(left)
    )

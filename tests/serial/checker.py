"""Checks that concurrent transactions were serializable: that some *serial run*, one after the other, has their effect.

A *program* is one random transaction. It reads *items*, which are counters in the databases, and may add one to each.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from .programs import Item, Program

#: The programs that have committed, each paired with the values that it has read.
Committed = Sequence[tuple[Program, list[int]]]


def violations(committed: Committed, rows: Mapping[Item, list[int]]) -> Iterator[str]:
    if not _has_serial_order(committed, Counter()):
        yield "no serial run reads these values"

    # Each write adds one to an item, so the expected rows depend only on the number of writes, not on their order.
    writes = Counter(item for program, _ in committed for item in program.items("write"))
    for item, found in rows.items():
        expected = item.rows_after(writes[item])
        if found != expected:
            yield f"{item.database}.{item.table} {item.id} has {found}, and a serial run leaves {expected}"


def _has_serial_order(left: Committed, state: Counter[Item]) -> bool:
    """Returns whether the programs in `left` can be ordered so that each would read the values that it really read.

    `state` has the value of each item before these programs. The search relies on a rule of programs.py: a program
    reads an item at most once, and does so before it writes that item.
    """
    return not left or any(
        all(value == state[item] for item, value in zip(program.items("read"), values, strict=True))
        and _has_serial_order([*left[:place], *left[place + 1 :]], state + Counter(program.items("write")))
        for place, (program, values) in enumerate(left)
    )

"""Checks that concurrent transactions were serializable: that some *serial run*, one after the other, has their effect.

A *program* is one random transaction. It reads *items*, which are counters in the databases, and may add one to each.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence

from .programs import Item, Program

#: The programs that have committed, each paired with the values that it has read.
Committed = Sequence[tuple[Program, list[int]]]


def violations(committed: Committed, rows: Mapping[Item, list[int]], outdated: Collection[Item] = ()) -> Iterator[str]:
    """Programs may read older values of the items in `outdated`. Those rows must have what the programs wrote."""
    if not _has_serial_order(committed, Counter(), outdated):
        yield "no serial run reads these values"

    # Each write adds one to an item, so the expected rows depend only on the number of writes, not on their order.
    writes = Counter(item for program, _ in committed for item in program.items("write"))
    for item, found in rows.items():
        expected = item.rows_after(writes[item])
        if item in outdated:
            written = sorted(
                values[program.items("read").index(item)] + 1
                for program, values in committed
                if item in program.items("write")
            )
            if found == written or (item.table == "counters" and found[0] in written):
                continue
        if found != expected:
            yield f"{item.database}.{item.table} {item.id} has {found}, and a serial run leaves {expected}"


def _has_serial_order(left: Committed, state: Counter[Item], outdated: Collection[Item]) -> bool:
    """Returns whether the programs in `left` can be ordered so that each would read the values that it really read.

    `state` has the value of each item before these programs. The search relies on a rule of programs.py: a program
    reads an item at most once, and does so before it writes that item.
    """
    return not left or any(
        all(
            value == state[item] or (item in outdated and value < state[item])
            for item, value in zip(program.items("read"), values, strict=True)
        )
        and _has_serial_order([*left[:place], *left[place + 1 :]], state + Counter(program.items("write")), outdated)
        for place, (program, values) in enumerate(left)
    )

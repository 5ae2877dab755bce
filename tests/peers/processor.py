"""Reads from /proc where the processor time goes during a measurement."""

import os
from collections.abc import Callable, Sequence
from pathlib import Path

from kit import Process

TICK_MS = 1000 / os.sysconf("SC_CLK_TCK")


def counters(processes: Sequence[Process]) -> list[Callable[[], int]]:
    """Returns three counters of clock ticks: of these processes, of all processes, and of idle processors."""

    def own() -> int:
        # The name of a process may contain spaces. Its user and system time are the 12th and 13th field after it.
        lines = (Path(f"/proc/{one.process.pid}/stat").read_text().rpartition(")")[2] for one in processes)
        return sum(int(field) for line in lines for field in line.split()[11:13])

    def machine(*columns: int) -> int:
        fields = Path("/proc/stat").read_text().split(maxsplit=9)
        return sum(int(fields[column]) for column in columns)

    return [own, lambda: machine(1, 2, 3, 6, 7), lambda: machine(4, 5)]


def figures(ticks: Sequence[int], transfers: int) -> dict[str, float]:
    """Turns the growth of the `counters` into milliseconds for one transfer."""
    own, busy, idle = (TICK_MS * count / max(1, transfers) for count in ticks)
    return {"own_ms": own, "others_ms": busy - own, "idle_ms": idle}

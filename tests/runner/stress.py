"""Makes the machine too slow on purpose, to find tests that pass only by luck."""

import contextlib
import dataclasses
import os
import subprocess
import sys
from collections.abc import Iterator, Sequence

from jobs import CORES, Job

#: How often each job runs by default.
ROUNDS = 20

#: Uses a core for as long as its parent lives, so that none is left if the runner is killed.
BUSY = "import os, sys\nwhile os.getppid() == int(sys.argv[1]): sum(range(100_000))"


def repeated(jobs: Sequence[Job], rounds: int) -> list[Job]:
    """Each job once for each round."""
    return [dataclasses.replace(job, round=number) for number in range(1, rounds + 1) for job in jobs]


@contextlib.contextmanager
def busy_cores() -> Iterator[None]:
    """Keeps each core busy with a process that has the priority of a job in real time."""
    command = [sys.executable, "-c", BUSY, str(os.getpid())]
    with contextlib.ExitStack() as processes:
        for _ in range(CORES):
            process = processes.enter_context(subprocess.Popen(command, start_new_session=True))
            processes.callback(process.kill)
        yield

"""Runs a command, and waits for all processes that it starts, so that their processor time counts for its job.

A server that tests share stops only after its test program has ended. Its time would be lost with its parent.
SIGTERM ends all these processes, also those in sessions of their own.
"""

import contextlib
import ctypes
import os
import signal
import sys
import time
from pathlib import Path
from typing import NoReturn

#: See prctl(2). Orphans then become children of this process.
PR_SET_CHILD_SUBREAPER = 36

#: How many seconds the other processes may take to end after the command.
GRACE = 30

#: How many seconds a process may take to clean up after SIGTERM, before it is killed.
CLEANUP = 5


def children() -> list[int]:
    """The command and the orphans that it has left. Only Linux lists them."""
    return [int(child) for file in Path("/proc/self/task").glob("*/children") for child in file.read_text().split()]


def end_all(reason: str) -> NoReturn:
    """Ends the children, and then the orphans that they leave in turn."""
    signal.alarm(0)
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    deadline, asked = time.monotonic() + CLEANUP, set[int]()
    while left := children():
        for child in left:
            if time.monotonic() > deadline:
                os.kill(child, signal.SIGKILL)
            elif child not in asked:
                os.kill(child, signal.SIGTERM)
                asked.add(child)
            os.waitpid(child, os.WNOHANG)
        time.sleep(0.02)
    sys.exit(reason)


def main(command: list[str]) -> int:
    """Returns the command's exit status, as a shell reports it."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    signal.signal(signal.SIGALRM, lambda *_: end_all("the job has left a process behind"))
    signal.signal(signal.SIGTERM, lambda *_: end_all("the job was stopped"))
    # Python ignores these signals, and the command would inherit that.
    started = os.posix_spawnp(command[0], command, os.environ, setsigdef=[signal.SIGPIPE, signal.SIGXFSZ])
    code = 1
    with contextlib.suppress(ChildProcessError):
        while True:
            ended, status = os.wait()
            if ended == started:
                code = os.waitstatus_to_exitcode(status)
                # A later process may get the same number.
                started = 0
                signal.alarm(GRACE)
    return code if code >= 0 else 128 - code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

"""Runs a command, and waits for all processes that it starts, so that their processor time counts for its job.

A server that tests share stops only after its test program has ended. Its time would be lost with its parent.
"""

import contextlib
import ctypes
import os
import signal
import sys

#: See prctl(2). Orphans then become children of this process.
PR_SET_CHILD_SUBREAPER = 36

#: How many seconds the other processes may take to end after the command.
GRACE = 30


def main(command: list[str]) -> int:
    """Returns the command's exit status, as a shell reports it."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    signal.signal(signal.SIGALRM, lambda *_: sys.exit("the job has left a process behind"))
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

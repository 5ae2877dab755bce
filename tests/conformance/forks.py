"""Starts the participants of `broken.py` as forks of one process, since their imports cost more than their checks.

`forks.py SOCKET` prints a line when it listens, and serves until its input ends. `forks.py SOCKET RULE URL PORT` stands
in for a participant. The fork gets its output and joins its process group, so both are killed together.
"""

import contextlib
import importlib
import os
import select
import signal
import socket
import sys


def stand_in(path: str, arguments: list[str]) -> None:
    request = "\n".join([str(os.getpgrp()), os.environ["PACTUM_COORDINATOR"], *arguments])
    with socket.socket(socket.AF_UNIX) as link:
        link.connect(path)
        socket.send_fds(link, [request.encode()], [0, 1, 2])
        while link.recv(1):
            pass
    sys.exit("the participant has ended")


def take_over(link: socket.socket) -> list[str]:
    """Takes the place of the process at the other end, and returns the participant's arguments."""
    request, files, _, _ = socket.recv_fds(link, 4096, 3)
    group, *arguments = request.decode().split("\n")
    for number, file in enumerate(files):
        os.dup2(file, number)
    os.setpgid(0, int(group))
    # This fails if the group was killed before this process had joined it.
    link.sendall(b".")
    return arguments


def reap(*_: object) -> None:
    """A killed group is gone only when all its processes were waited for."""
    with contextlib.suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass


def serve(path: str) -> None:
    broken = importlib.import_module("broken")
    signal.signal(signal.SIGCHLD, reap)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(path)
        listener.listen()
        print("listening", flush=True)
        while 0 not in select.select([0, listener.fileno()], [], [])[0]:
            with listener.accept()[0] as link:
                if os.fork() == 0:
                    listener.close()
                    broken.main(*take_over(link))
                    return


if __name__ == "__main__":
    if sys.argv[2:]:
        stand_in(sys.argv[1], sys.argv[2:])
    else:
        serve(sys.argv[1])

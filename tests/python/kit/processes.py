"""Runs child processes, and stops those that still run when this program ends."""

import contextlib
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple, Self

from .resources import cleanup, uninterrupted
from .waiting import LIMIT, Failure, until

Command = Sequence[str | Path]

#: The top of the repository.
ROOT = Path(__file__).resolve().parents[3]

#: True if tests should run at full size, with all their repetitions. The script tests/full asks for that.
IS_FULL = os.environ.get("PACTUM_SCALE") == "full"

#: The default environment of a `Process`. It leaves out the user's variables, which could name real servers.
ENVIRONMENT = {name: value for name, value in os.environ.items() if name.startswith(("PYTHON", "LD_", "TMPDIR"))}
ENVIRONMENT |= {"PATH": f"{os.environ['PATH']}:/usr/sbin:/usr/local/sbin", "LC_ALL": "C", "TZ": "UTC"}

#: The default environment of `run`, for tools such as Maven. It has all of the user's variables, except those that
#: configure Pactum or PostgreSQL.
INHERITED = {name: value for name, value in os.environ.items() if not name.startswith(("PACTUM", "PG"))}


def say(text: object) -> None:
    """Prints a progress message to stderr, so that stdout has only the results of the test program."""
    print(text, file=sys.stderr, flush=True)


class Answer(NamedTuple):
    """The exit code and the output of a program that has ended."""

    code: int
    stdout: str
    stderr: str

    @property
    def text(self) -> str:
        return self.stdout + self.stderr


def _with_account(command: Command, options: dict[str, Any]) -> dict[str, Any]:
    """Returns the arguments for `subprocess`, in which `setpriv` takes the place of the options `user` and `group`.

    With those options, `subprocess` would call `fork`. If this process uses gRPC, that starts threads in the child,
    which sometimes crash it before it runs the program.
    """
    others = dict(options)
    if "user" in others:
        account = f"--reuid={others.pop('user')}", f"--regid={others.pop('group')}", "--clear-groups"
        command = ["setpriv", *account, *command]
    return {"args": command, **others}


def attempt(command: Command, input: str = "", **options: Any) -> Answer:
    """Runs a program to its end. The options are those of `subprocess.run`."""
    arguments = _with_account(command, {"env": INHERITED, **options})
    ended = subprocess.run(input=input, capture_output=True, text=True, **arguments)
    return Answer(ended.returncode, ended.stdout, ended.stderr)


def run(command: Command, **options: Any) -> str:
    """Runs a program that must succeed, and returns its stdout."""
    answer = attempt(command, **options)
    if answer.code != 0:
        raise Failure(f"{Path(command[0]).name} exits with {answer.code}:\n{answer.text}")
    return answer.stdout.strip()


class Process:
    """A child process that can be started, stopped and started again. A `with` block kills it at the end.

    * `output` is the file to which the process appends what it prints. The default is this program's stderr.
    * `ready` shows when the process has started: it is a port on which the process then listens, or a text that the
      process then writes to `output`. The start may take `ready_within` seconds.
    * With `talks`, the test can write lines to the process with `tell`, and read its answers with `hear`.
    * `last_signal` is sent if the process still runs when this program ends.
    * The other options are those of `subprocess.Popen`.
    """

    def __init__(
        self,
        command: Command,
        output: Path | None = None,
        *,
        ready: int | str | None = None,
        ready_within: float = LIMIT,
        talks: bool = False,
        last_signal: int = signal.SIGKILL,
        **options: Any,
    ) -> None:
        self.command, self.output, self.options = command, output, {"env": ENVIRONMENT, "text": True, **options}
        self.name = Path(output or command[0]).stem
        self.arguments: Sequence[str] = ()
        self._ready, self._ready_within, self._last_signal = ready, ready_within, last_signal
        if talks:
            self.options |= {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}

    def start(self, *arguments: str) -> Self:
        """Starts the process, and waits until it has started. Without arguments, those of the last start are used."""
        self.spawn(*(arguments or self.arguments))
        self.wait_started()
        return self

    def spawn(self, *arguments: str) -> None:
        """Starts the process without waiting. It gets its own process group, so Ctrl-C reaches only this program."""
        self.arguments = arguments
        with self.output.open("a") if self.output else contextlib.nullcontext() as output, uninterrupted():
            self._earlier_output = output.tell() if output else 0
            options: Any = {"stdin": subprocess.DEVNULL, "stdout": output or 2, "stderr": output, **self.options}
            options = _with_account(self.command_line(), options)
            self.process: subprocess.Popen[str] = subprocess.Popen(start_new_session=True, **options)
            cleanup.callback(_end, self.process, self._last_signal)

    def command_line(self) -> Command:
        return [*self.command, *self.arguments]

    def wait_started(self) -> None:
        if isinstance(ready := self._ready, int):
            self.until(f"{self.name} listens", lambda: _listens(ready), within=self._ready_within)
        elif ready:
            self.until(f"{self.name} says {ready!r}", lambda: ready in self.printed(), within=self._ready_within)

    def until[T](self, what: str, look: Callable[[], T], is_right: Callable[[T], object] = bool, **options: Any) -> T:
        """Waits until `is_right` accepts the result of `look`, but fails at once if this process has ended."""

        def look_while_it_runs() -> T:
            if self.process.poll() is not None:
                raise Failure(f"{self.name} has ended with {self.process.returncode}:\n{self.printed()[-2000:]}")
            return look()

        return until(what, look_while_it_runs, is_right, **options)

    def printed(self) -> str:
        """What the process has written to `output` since its last start."""
        return self.output.read_bytes()[self._earlier_output :].decode(errors="replace") if self.output else ""

    def tell(self, line: str) -> None:
        # Ignore a broken pipe. If the process has ended, the next call of `hear` reports that, with its output.
        with contextlib.suppress(BrokenPipeError):
            print(line, file=self.process.stdin, flush=True)

    def hear(self, within: float = LIMIT) -> str:
        """Returns the next line of stdout. A process that stays silent for too long is killed."""
        assert self.process.stdout
        limit = threading.Timer(within, self.kill)
        limit.start()
        try:
            line: str = self.process.stdout.readline()
        finally:
            limit.cancel()

        if not line:
            raise Failure(f"{self.name} has ended or was silent for {within} s:\n{self.printed()[-2000:]}")
        return line.strip()

    def close_input(self) -> None:
        assert self.process.stdin
        self.process.stdin.close()

    def wait(self) -> int:
        """Waits until the process ends by itself, and returns its exit code."""
        return self.process.wait(LIMIT)

    def end(self, how: int) -> None:
        """Sends a signal to the process and its group, and waits for its end. Does nothing if it has ended."""
        _end(self.process, how)

    def stop(self, how: int = signal.SIGTERM) -> None:
        """Sends a signal to the process, waits for its end, and checks that its exit code is 0."""
        self.end(how)
        assert self.process.returncode == 0, f"{self.name} has stopped with {self.process.returncode}"

    def kill(self) -> None:
        self.end(signal.SIGKILL)

    def freeze(self) -> None:
        """Pauses the process. Its connections stay open, but it answers nothing."""
        self.process.send_signal(signal.SIGSTOP)
        # Wait until the process has really stopped, because its threads may run for a moment after the signal.
        os.waitpid(self.process.pid, os.WUNTRACED)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.end(self._last_signal)


def start(command: Command, output: Path | None = None, **options: Any) -> Process:
    """Makes a `Process` and starts it."""
    return Process(command, output, **options).start()


def _end(process: subprocess.Popen[str], how: int) -> None:
    for number in (how, signal.SIGKILL):
        if process.poll() is None:
            os.killpg(process.pid, number)
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(LIMIT)

    for pipe in filter(None, (process.stdin, process.stdout)):
        with contextlib.suppress(BrokenPipeError):
            pipe.close()


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0

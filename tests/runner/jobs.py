"""Runs commands side by side, and judges what they print."""

import contextlib
import enum
import os
import re
import resource
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

CORES = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1

#: A job hangs if it has printed nothing for so many seconds. A test program prints a line whenever a test ends.
#: A job that only computes may be starved, and gets ten times as long.
HANGS_AFTER = 360

#: A job that keeps printing is stopped after so many times that limit.
LONGEST = 3

REAPER = [sys.executable, "-I", "-S", str(Path(__file__).resolve().with_name("reaper.py"))]


class Lane(enum.Enum):
    """What a job asks of the machine."""

    #: Mostly waits for servers and timers.
    WAITS = enum.auto()
    #: Puts real processes under load. On two cores, only jobs that compute run beside it.
    LOADS = enum.auto()
    #: Needs no real time, and so gets the processor time that the others leave.
    COMPUTES = enum.auto()


#: The room for jobs that need real time.
PLACES = min(max(CORES + 1, 3), 8)
PLACES_TAKEN = {Lane.WAITS: 1, Lane.LOADS: 3, Lane.COMPUTES: 0}


def fit(lanes: Sequence[Lane]) -> bool:
    """Whether jobs of these lanes may run at once."""
    taken = sum(PLACES_TAKEN[lane] for lane in lanes)
    return taken <= PLACES and lanes.count(Lane.LOADS) <= 1 and lanes.count(Lane.COMPUTES) <= 2


def processor_seconds() -> float:
    """The processor time of all child processes that have ended and were waited for."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


@dataclass(frozen=True)
class Job:
    """One process."""

    name: str
    command: Sequence[str]
    lane: Lane = Lane.COMPUTES
    directory: Path = Path()
    #: How many tests it must report at least.
    tests: int = 0
    #: Their names, if they are known.
    names: Sequence[str] = ()
    #: Which repetition this is, under `--stress`.
    round: int | None = None

    @property
    def title(self) -> str:
        """Tells it from all other jobs of the run."""
        return f"{self.name}.{self.round}" if self.round else self.name


@dataclass(frozen=True)
class Result:
    """How a job has ended."""

    job: Job
    status: int
    output: str
    seconds: float = 0.0
    #: With that of the servers and other processes that it has started.
    processor_seconds: float = 0.0

    def count(self, what: str) -> int:
        """The number of tests that Rust's harness reports as `passed`, `failed` or `ignored`."""
        return sum(map(int, re.findall(rf"^test result: .* (\d+) {what};", self.output, re.MULTILINE)))

    @property
    def skipped(self) -> list[str]:
        """The reasons for which this machine could not run some of its tests."""
        return re.findall(r"skipped on this machine: (.*)", self.output)

    @property
    def cost(self) -> float:
        """The seconds that it adds to a run: by its share of the cores or of the places, whichever is more."""
        return max(self.processor_seconds / CORES, self.seconds * PLACES_TAKEN[self.job.lane] / PLACES)

    @property
    def problem(self) -> str | None:
        """Why the job has failed, if it has."""
        if self.status:
            return f"exit status {self.status}"
        ignored = self.count("ignored")
        if ignored > len(re.findall(r"ignored, tests/full \w+", self.output)):
            return 'a test is ignored; only #[ignore = "tests/full LAYER"] is allowed'
        if (reported := self.count("passed") + ignored) < self.job.tests:
            return f"only {reported} of {self.job.tests} tests ran"
        return None


class _Running:
    """A job's process, in a session of its own.

    Linux often divides processor time by session, and each process of PostgreSQL has one. Jobs in a common session
    would together get as much as one of these.
    """

    def __init__(self, job: Job, logs: Path, environment: Mapping[str, str]) -> None:
        self.job, self.began = job, time.monotonic()
        self.log = logs / f"{job.title.replace('/', '.')}.log"
        nice = "10" if job.lane is Lane.COMPUTES else "0"
        command = [*REAPER, "nice", "-n", nice, *job.command]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                command, cwd=job.directory, env=environment, stdout=log, stderr=log, start_new_session=True
            )
        if job.lane is Lane.COMPUTES:
            with contextlib.suppress(OSError):
                Path(f"/proc/{self.process.pid}/autogroup").write_text(nice)

    def result(self) -> Result | None:
        seconds, remark = time.monotonic() - self.began, ""
        # A process's time is counted at the moment when it is waited for.
        before = processor_seconds()
        if self.process.poll() is None:
            limit = HANGS_AFTER * (10 if self.job.lane is Lane.COMPUTES else 1)
            if time.time() - self.log.stat().st_mtime < limit and seconds < LONGEST * limit:
                return None
            remark = "".join(f"\n{name} has not ended" for name in self.unfinished())
            remark += f"\nkilled, since it had not ended after {seconds:.0f} s\n"
            self.kill()
        output = self.log.read_text(errors="replace") + remark
        return Result(self.job, self.process.returncode, output, seconds, processor_seconds() - before)

    def unfinished(self) -> list[str]:
        """The tests for which Rust's harness has printed no verdict yet."""
        verdict = r"^test (\S+) .*\.\.\. (?:ok|FAILED|ignored)"
        ended = re.findall(verdict, self.log.read_text(errors="replace"), re.MULTILINE)
        return [name for name in self.job.names if name not in ended]

    def kill(self) -> None:
        """The reaper ends all that the job has started. Where it cannot list that, the job's group is killed."""
        self.process.terminate()
        self.process.wait()
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)


def _next_to_end(running: Sequence[_Running]) -> tuple[_Running, Result]:
    while True:
        for one in running:
            if result := one.result():
                return one, result
        time.sleep(0.05)


def run(jobs: Sequence[Job], logs: Path, environment: Mapping[str, str]) -> Iterator[Result]:
    """Runs each job once, and yields the results as they come. The output goes to a file in `logs`."""
    waiting = list(jobs)
    running: list[_Running] = []
    try:
        while waiting or running:
            for job in list(waiting):
                if fit([job.lane, *(other.job.lane for other in running)]):
                    waiting.remove(job)
                    running.append(_Running(job, logs, environment))
            ended, result = _next_to_end(running)
            running.remove(ended)
            yield result
    finally:
        for one in running:
            one.kill()

"""Builds the test programs, and gives them a place to work in."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

#: Every call of cargo selects the same packages and features. Others would compile the dependencies again.
#: These are all features but `kafka` and `kafka-tls`, whose C libraries are built only where a broker tests them.
TESTED = ["--workspace", "--features=all-tests", "--locked"]

#: How much room the servers need at most.
ROOM = 4 << 30


@dataclass(frozen=True)
class Program:
    """A test program."""

    #: `FOLDER/TARGET` or `FOLDER/unit`, by its crate's folder. For a crate's `tests/main.rs` only `TARGET`.
    name: str
    path: str
    directory: Path

    def tests(self) -> list[str]:
        """The names of its tests."""
        listed = subprocess.check_output([self.path, "--list"], cwd=self.directory, text=True)
        return [line.removesuffix(": test") for line in listed.splitlines() if line.endswith(": test")]


def target_directory() -> Path:
    """Where cargo builds."""
    metadata = subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version", "1"])
    return Path(json.loads(metadata)["target_directory"])


def without_c_libraries() -> list[str]:
    """Options for a call of cargo that links nothing. They skip the long builds of Kafka's C libraries."""
    system = subprocess.check_output(["rustc", "--print", "host-tuple"], text=True).strip()
    libraries = "rdkafka", "openssl", "z", "zstd"
    return [f"--config=target.{system}.{library}.rustc-link-lib=[]" for library in libraries]


def clippy() -> list[str]:
    """Lints all code with all features."""
    # With `--all-targets`, libraries and programs that have no tests would be linted a second time, as benchmarks.
    targets = ["--lib", "--bins", "--tests", "--examples", "--bench=*"]
    options = [*without_c_libraries(), "--workspace", "--all-features", "--locked"]
    return ["cargo", "clippy", *options, *targets, "--", "-Dwarnings"]


def build(only: Sequence[str] = ()) -> list[Program]:
    """Builds these test programs or all, and the programs that they start.

    The tests find each of those in `CARGO_BIN_EXE_NAME`, as they do under `cargo test`.
    """
    command = ["cargo", "test", *TESTED, "--no-run", "--quiet", "--message-format=json-render-diagnostics"]
    command += [f"--test={name}" for name in only]
    programs = []
    for message in map(json.loads, subprocess.check_output(command).splitlines()):
        if not message.get("executable"):
            continue
        target, directory = message["target"], Path(message["manifest_path"]).parent
        if not message["profile"]["test"]:
            os.environ[f"CARGO_BIN_EXE_{target['name']}"] = message["executable"]
        else:
            name = target["name"] if target["kind"] == ["test"] else "unit"
            if Path(target["src_path"]) != directory / "tests/main.rs":
                name = f"{directory.name}/{name}"
            programs.append(Program(name, message["executable"], directory))
    return sorted(programs, key=lambda program: program.name)


def _memory() -> str | None:
    """A file system in memory, if there is a large one. Tests kill servers, but never cut the power."""
    place = "/dev/shm"
    usable = os.access(place, os.W_OK) and not os.statvfs(place).f_flag & os.ST_NOEXEC
    return place if usable and "TMPDIR" not in os.environ and shutil.disk_usage(place).free > ROOM else None


@contextlib.contextmanager
def scratch(*, in_memory: bool) -> Iterator[dict[str, str]]:
    """The environment of tests: new folders for temporary files and the servers' templates, and a file for counters."""
    place = _memory() if in_memory else None
    with tempfile.TemporaryDirectory(prefix="pactum-", dir=place, ignore_cleanup_errors=True) as root:
        temporary, templates, counters = Path(root, "tmp"), Path(root, "templates"), Path(root, "counters")
        counters.touch()
        for folder in Path(root), temporary, templates:
            folder.mkdir(exist_ok=True)
            # As root, the servers run under another account.
            folder.chmod(0o755)
        yield {
            **os.environ,
            "TMPDIR": str(temporary),
            "TEST_SERVER_TEMPLATES": str(templates),
            "PACTUM_EVIDENCE": str(counters),
        }


def left_behind(temporary: str) -> list[str]:
    """What the tests have not removed. Servers stop a moment after the program that started them."""
    until = time.monotonic() + 30
    while (left := os.listdir(temporary)) and time.monotonic() < until:
        time.sleep(0.1)
    return left


def exit_with(main: Callable[[], int]) -> None:
    """Runs a command's `main`. A signal ends it as an exception does, so that its jobs and folders are removed."""
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    try:
        sys.exit(main())
    except subprocess.CalledProcessError as error:
        sys.exit(str(error))

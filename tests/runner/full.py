"""Runs the long checks with a new seed: a soak, the release run, the benchmarks, or layers by name.

The output and the report of each layer are in target/tests-full.
"""

import argparse
import contextlib
import datetime
import fcntl
import json
import random
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import counters
import soak
import workspace
from long_checks import ALONE, BENCHMARKS, COMPILING, LAYERS, OCCASIONS, RELEASE_RUN, SHORT, SOAK, Layer

#: A layer begins a line with this to report a figure. Only a regression makes it fail.
GOAL_MISSED = "goal missed: "

#: Whether a layer has passed, and the goals that it missed.
Result = tuple[bool, list[str]]


def current_commit() -> str | None:
    """The commit under test. It ends with `-dirty` if a file differs from it or is new."""
    outside_git, commit = subprocess.getstatusoutput("git rev-parse HEAD")
    return None if outside_git else commit + "-dirty" * bool(subprocess.getoutput("git status --porcelain"))


def earlier_pass(name: str, layer: Layer, reports: Path) -> Result | None:
    """The result of `run`, if this layer has passed on this very commit, at this size."""
    try:
        facts = json.loads((reports / f"{name}.json").read_text())
    except OSError, ValueError:
        return None
    commit, command = current_commit(), layer.command.replace("$SEED", str(facts.get("seed")))
    if (
        not commit
        or commit.endswith("-dirty")
        or (facts["commit"], facts["command"], facts["passed"]) != (commit, command, True)
    ):
        return None
    print(f"{name}: passed earlier on this commit, in {facts['seconds']} s")
    return True, facts["goals_missed"]


def shell(command: str, log: Path, in_background: bool) -> list[str]:
    """Runs a command and saves its output. In the background it prints nothing, and has the lowest priority."""
    bash = ["bash", "-o", "pipefail", "-c"]
    if not in_background:
        return [*bash, f'({command}) 2>&1 | tee "$0"', str(log)]
    # Cargo locks its folder, and would make the other layers wait.
    folder = f"CARGO_TARGET_DIR={log.parent.resolve() / 'background'}"
    return ["nice", "-n", "19", "env", folder, *bash, f'({command}) >"$0" 2>&1 </dev/null', str(log)]


@contextlib.contextmanager
def machine(reports: Path, alone: bool) -> Iterator[None]:
    """Waits until a layer may run. The lock also counts the layers of another tests/full in this clone."""
    with (reports / "machine.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX if alone else fcntl.LOCK_SH)
        yield


def run(name: str, layer: Layer, seed: int, reports: Path, in_background: bool = False) -> Result:
    """Runs a layer, and writes its output and report."""
    command, report = layer.command.replace("$SEED", str(seed)), reports / f"{name}.json"
    print(f"\n$ {command}")
    report.unlink(missing_ok=True)
    log, whole = report.with_suffix(".log"), name.removesuffix(SHORT)
    with machine(reports, alone=name in ALONE), workspace.scratch(in_memory=False) as environment:
        commit, began = current_commit(), time.monotonic()
        status = subprocess.call(shell(command, log, in_background), env=environment)
        sums = counters.executed(Path(environment["PACTUM_EVIDENCE"]).read_text(), whole)
    problems = counters.judge(whole, sums, counters.minimums(full=name == whole).get(whole, {}))
    passed, seconds = not status and not problems, round(time.monotonic() - began)
    print(*problems, f"{name}: {'ok' if passed else 'FAILED'} after {seconds} s", sep="\n")
    lines = log.read_text(errors="replace").splitlines()
    missed = [line.removeprefix(GOAL_MISSED) for line in lines if line.startswith(GOAL_MISSED)]
    facts = {
        "date": datetime.date.today().isoformat(),
        "commit": commit if commit == current_commit() else None,
        "seed": seed,
        "command": command,
        "passed": passed,
        "goals_missed": missed,
        "seconds": seconds,
        "counters": sums,
    }
    report.write_text(json.dumps(facts, indent=2) + "\n")
    return passed, missed


def run_all(layers: dict[str, Layer], background: list[str], seed: int, reports: Path) -> dict[str, Result]:
    """Runs the layers in two queues at once. Those that `background` names form the second queue."""
    queue = ThreadPoolExecutor(1)
    try:
        begun = {name: queue.submit(run, name, layers[name], seed, reports, True) for name in background}
        results = {name: run(name, layer, seed, reports) for name, layer in layers.items() if name not in begun}
        return results | {name: future.result() for name, future in begun.items()}
    finally:
        queue.shutdown(wait=False, cancel_futures=True)


def run_soak(names: list[str], minutes: float, seed: int, reports: Path) -> dict[str, Result]:
    """Runs layers that fit into the time, and records each result. A layer that has failed is not drawn again."""
    end, record = time.monotonic() + 60 * minutes, soak.Record(reports)
    guesses = {name: 60 * SOAK[name] for name in names}
    results: dict[str, Result] = {}
    while name := record.draw(guesses, end - time.monotonic(), seed):
        results[name] = run(name, LAYERS[name], seed, reports)
        record.add(name, reports / f"{name}.json")
        if not results[name][0]:
            del guesses[name]
        seed = random.Random(seed).randrange(1 << 48)
    print(f"\nThe record of all soaks is {record.file}")
    return results


def listing() -> str:
    """The layers of each run."""
    runs = {"a soak": SOAK, "the release run": RELEASE_RUN, "the benchmarks": BENCHMARKS}
    lines = []
    for title, names in runs.items():
        lines += [f"layers of {title}:", *(f"  {name:<28}{LAYERS[name].about}" for name in names), ""]
    return "\n".join([*lines, "after a change to", *(f"  {part}: {names}" for part, names in OCCASIONS.items())])


def parse() -> tuple[argparse.Namespace, list[str]]:
    """Returns the options, and the layers that they choose."""
    parser = argparse.ArgumentParser(
        "tests/full", description=__doc__, epilog=listing(), formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("layers", nargs="*", metavar="LAYER", help="only these; default: all, which takes a day")
    runs = parser.add_mutually_exclusive_group()
    runs.add_argument("--soak", type=float, metavar="MINUTES", help="draw layers for about this long, and record them")
    runs.add_argument("--for-release", action="store_true", help="what a release must pass besides CI and a soak")
    runs.add_argument("--benchmarks", action="store_true", help="the measurements of speed")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 48), help="that of an earlier run")
    parser.add_argument("--resume", action="store_true", help="skip the layers that have passed on this commit")
    arguments = parser.parse_intermixed_args()
    offered = list(LAYERS)
    if arguments.soak is not None:
        offered = list(SOAK)
        if not arguments.soak > 0 or arguments.resume:
            parser.error("a soak needs more than 0 minutes, and goes on from its record without --resume")
    elif arguments.for_release or arguments.benchmarks:
        offered = list(RELEASE_RUN if arguments.for_release else BENCHMARKS)
    if unknown := [name for name in arguments.layers if name not in offered]:
        parser.error(f"this run has no layer {unknown[0]}\n\n{listing()}")
    if not 0 <= arguments.seed < 1 << 63:
        parser.error("a seed is a number from 0 to 2^63 - 1")
    return arguments, arguments.layers or offered


def run_each(names: list[str], arguments: argparse.Namespace, reports: Path) -> dict[str, Result]:
    """Runs each layer once."""
    earlier = {name: earlier_pass(name, LAYERS[name], reports) for name in names if arguments.resume}
    results = {name: result for name, result in earlier.items() if result}
    left = {name: LAYERS[name] for name in names if name not in results}
    background = [name for name in left if arguments.for_release and name in COMPILING]
    return results | run_all(left, background, arguments.seed, reports)


def main() -> int:
    """Returns the exit status."""
    arguments, names = parse()
    if subprocess.call("tests/install"):
        return 1
    reports = workspace.target_directory() / "tests-full"
    reports.mkdir(exist_ok=True)
    print(f"The seed of this run is {arguments.seed}.")
    if arguments.soak:
        results = run_soak(names, arguments.soak, arguments.seed, reports)
    else:
        results = run_each(names, arguments, reports)
    if not results:
        print("No layer fits into that time, so nothing was checked.")
        return 1
    print(f"\nThe output and the report of each layer are in {reports}")
    for name, (_, missed) in results.items():
        for goal in missed:
            print(f"{name}: {GOAL_MISSED}{goal}")
    failed = [name for name, (passed, _) in results.items() if not passed]
    for name in failed:
        seed = json.loads((reports / f"{name}.json").read_text())["seed"]
        print(f"To repeat what FAILED:  tests/full --seed {seed} {name}")
    if failed:
        print("A seed that has found a fault becomes a test: see CONTRIBUTING.md.")
    print(f"{len(results) - len(failed)} passed, {len(failed)} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    workspace.exit_with(main)

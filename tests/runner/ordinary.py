"""Runs the quick tests, or groups of checks and tests. Installs what they need. No test is repeated."""

import argparse
import contextlib
import subprocess
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import counters
import jobs
import plan
import quick
import workspace

#: How much of a failed job's output is printed.
LINES_SHOWN = 150


@contextlib.contextmanager
def step(name: str) -> Iterator[None]:
    """Prints what begins, and how long it took."""
    print(f"== {name}")
    began = time.monotonic()
    yield
    print(f"== {name}: {time.monotonic() - began:.0f} s")


def install_rest() -> Path:
    """Installs what only the tests outside `quick` need. Returns the folder with the programs of Python."""
    subprocess.check_call("tests/install")
    return Path(subprocess.check_output("tests/python/environment", text=True).strip())


def find_jobs(words: Sequence[str]) -> list[jobs.Job]:
    """Installs and builds what the words ask for, and returns their jobs."""
    with step("installing and building"), ThreadPoolExecutor() as beside:
        subprocess.check_call(["tests/install", "quick"])
        if "quick" in words:
            found = [job for program in workspace.build(quick.PROGRAMS) for job in plan.tests(program, quick.quick)]
        else:
            python, choose = beside.submit(install_rest), quick.rest if "rest" in words else None
            programs = [] if all(word.startswith("lints") for word in words) else workspace.build()
            found = plan.checks(python.result()) + [job for program in programs for job in plan.tests(program, choose)]
    for word in words:
        if not any(plan.is_selected(job.name, word) for job in found):
            raise SystemExit(f"There is no group or job {word}. `tests/run --list all` shows all.")
    selected = [job for job in found if any(plan.is_selected(job.name, word) for word in words)]
    return sorted(selected, key=lambda job: (job.lane is not jobs.Lane.LOADS, not plan.matches(job.name, plan.FIRST)))


def must_count(layer: str, selected: Sequence[jobs.Job], words: Sequence[str]) -> bool:
    """Whether the run must reach a layer's minimums."""
    if "quick" in words or "rest" in words:
        return (layer in quick.LAYERS) == ("quick" in words)
    return "all" in words or "tests" in words or any(plan.counts_for(job.name, layer) for job in selected)


def run(selected: Sequence[jobs.Job], logs: Path, words: Sequence[str]) -> tuple[list[jobs.Result], list[str]]:
    """Returns the jobs' results, and what else is wrong."""
    results = []
    with workspace.scratch(in_memory=True) as environment:
        with step("running"):
            for result in jobs.run(selected, logs, environment):
                results.append(result)
                verdict, tests = "FAILED" if result.problem else "ok", result.count("passed")
                print(f"{result.job.name:<40} {verdict:<6} {result.seconds:4.0f} s" + f" {tests:5} tests" * bool(tests))
        problems = [f"the tests left {name} behind" for name in workspace.left_behind(environment["TMPDIR"])]
        lines = Path(environment["PACTUM_EVIDENCE"]).read_text()
    for layer in counters.minimums(full=False):
        if must_count(layer, selected, words):
            problems += counters.judge(layer, counters.executed(lines, layer), full=False)
    return results, problems


def report(results: Sequence[jobs.Result], problems: Sequence[str], left_out: str = "") -> int:
    """Prints what has failed, and the closing line. Returns the exit status."""
    bad = [result for result in results if result.problem]
    for result in bad:
        lines = [line[:1000] for line in result.output.splitlines() if not line.endswith("... ok")]
        print(f"\n---- {result.job.name}: {result.problem}", *lines[-LINES_SHOWN:], sep="\n")
    print("", *problems, sep="\n")
    if bad:
        print("To repeat what failed:  tests/run", *(result.job.name for result in bad))
    if ignored := sum(result.count("ignored") for result in results):
        print(f"{ignored} tests are left to tests/full.")
    if left_out:
        print(left_out)
    passed = sum(result.count("passed") if result.job.tests else not result.problem for result in results)
    failed = sum(max(result.count("failed"), 1) for result in bad) + len(problems)
    print(f"{passed} passed, {failed} failed")
    return 1 if failed else 0


def main() -> int:
    """Returns the exit status."""
    parser = argparse.ArgumentParser("tests/run", description=__doc__)
    groups = (
        f"quick, the default; rest, which is all else; all; {', '.join(plan.GROUPS)}; tests, which is all but lints; "
        "or a job such as system/takeover"
    )
    parser.add_argument("words", nargs="*", metavar="GROUP", default=["quick"], help=groups)
    parser.add_argument("--list", action="store_true", help="build, and only show the jobs")
    arguments = parser.parse_args()
    for word in arguments.words:
        if word in ("quick", "rest") and len(arguments.words) > 1:
            parser.error(f"{word} cannot be combined with other groups")
        if "/" not in word and word not in ["quick", "rest", "all", "tests", *plan.GROUPS]:
            parser.error(f"there is no group {word}. Choose from {groups}")
    selected = find_jobs(arguments.words)
    if arguments.list:
        print(*sorted(f"{plan.group(job.name):<12} {job.name}" for job in selected), sep="\n")
        return 0
    logs = workspace.target_directory() / "tests-run"
    logs.mkdir(exist_ok=True)
    print(f"The output of each job is in {logs}")
    results, problems = run(selected, logs, arguments.words)
    return report(results, problems, quick.LEFT_OUT if "quick" in arguments.words else "")


if __name__ == "__main__":
    workspace.exit_with(main)

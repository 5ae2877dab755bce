"""Runs the quick tests, or groups of checks and tests. Installs what they need. No failed test is tried again."""

import argparse
import contextlib
import functools
import subprocess
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import counters
import jobs
import plan
import quick
import stress
import workspace

#: How much of a failed job's output is printed.
LINES_SHOWN = 150

#: How many of the most expensive jobs are listed at the end.
EXPENSIVE_SHOWN = 10


@contextlib.contextmanager
def step(name: str) -> Iterator[None]:
    """Prints what begins, and how long it took."""
    print(f"== {name}")
    began = time.monotonic()
    used = jobs.processor_seconds()
    yield
    print(f"== {name}: {time.monotonic() - began:.0f} s wall, {jobs.processor_seconds() - used:.0f} s processor")


def line(result: jobs.Result) -> str:
    """How a job has ended, and what it has cost."""
    verdict = "FAILED" if result.problem else "ok"
    costs = f"{result.seconds:6.1f} s wall {result.processor_seconds:6.1f} s processor"
    tests = result.count("passed")
    return f"{result.job.title:<40} {verdict:<6} {costs}" + (f" {tests:5} tests" if tests else "")


def install_rest() -> Path:
    """Installs what only the tests outside `quick` need. Returns the folder with the programs of Python."""
    subprocess.check_call("tests/install")
    return Path(subprocess.check_output("tests/python/environment", text=True).strip())


def find_jobs(words: Sequence[str], without: Sequence[str] = ()) -> list[jobs.Job]:
    """Installs and builds what the words ask for, and returns their jobs, `without` tests that have such a name."""
    with step("installing and building"), ThreadPoolExecutor() as beside:
        subprocess.check_call(["tests/install", "quick"])
        if "quick" in words:
            programs = workspace.build(quick.PROGRAMS)
            found = [job for program in programs for job in plan.tests(program, quick.quick, without)]
        else:
            python = beside.submit(install_rest)
            choose = quick.rest if "rest" in words else functools.partial(plan.asked_for, words)
            programs = [] if all(word.startswith("lints") for word in words) else workspace.build()
            found = plan.checks(python.result())
            found += [job for program in programs for job in plan.tests(program, choose, without)]
    for word in words:
        if not any(plan.answers(job, word) for job in found):
            raise SystemExit(f"There is no group, job or test {word}. `tests/run --list all` shows all jobs.")
    return sorted((job for job in found if any(plan.answers(job, word) for word in words)), key=plan.rank)


def must_count(layer: str, counter: str, selected: Sequence[jobs.Job], words: Sequence[str]) -> bool:
    """Whether the run must reach a counter's minimum."""
    if layer in plan.ONLY_IN_FULL:
        return False
    names = plan.counting_jobs(layer, counter)
    if any(name in plan.SCENARIOS for name in names) and ("rest" in words or "scenarios" in words):
        return "scenarios" in words
    if "quick" in words or "rest" in words:
        return (layer in quick.LAYERS) == ("quick" in words)
    whole = [job for job in selected if any(plan.is_selected(job.name, word) for word in words)]
    return "all" in words or "tests" in words or any(job.name in names for job in whole)


def run(selected: Sequence[jobs.Job], logs: Path, words: Sequence[str]) -> tuple[list[jobs.Result], list[str]]:
    """Returns the jobs' results, and what else is wrong."""
    results = []
    with workspace.scratch(in_memory=True) as environment:
        with step("running"):
            for result in jobs.run(selected, logs, environment):
                results.append(result)
                print(line(result))
        problems = [f"the tests left {name} behind" for name in workspace.left_behind(environment["TMPDIR"])]
        lines = Path(environment["PACTUM_EVIDENCE"]).read_text()
    for layer, minimums in counters.minimums(full=False).items():
        due = {counter: least for counter, least in minimums.items() if must_count(layer, counter, selected, words)}
        problems += counters.judge(layer, counters.executed(lines, layer), due)
    return results, problems


def report(results: Sequence[jobs.Result], problems: Sequence[str], left_out: str = "") -> int:
    """Prints what has failed, what has cost most, and the closing line. Returns the exit status."""
    bad = [result for result in results if result.problem]
    for result in bad:
        lines = [text[:1000] for text in result.output.splitlines() if not text.endswith("... ok")]
        print(f"\n---- {result.job.title}: {result.problem}", *lines[-LINES_SHOWN:], sep="\n")
    if len(results) > EXPENSIVE_SHOWN:
        expensive = sorted(results, key=lambda result: result.cost, reverse=True)[:EXPENSIVE_SHOWN]
        print("\nThe most expensive jobs:", *map(line, expensive), sep="\n")
    print("", *problems, sep="\n")
    if bad:
        print("To repeat what failed:  tests/run", *sorted({result.job.name for result in bad}))
    if ignored := sum(result.count("ignored") for result in results):
        print(f"{ignored} tests are left to tests/full.")
    for result in results:
        for reason in result.skipped:
            print(f"{result.job.title} was skipped on this machine: {reason}")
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
        "quick, the default; scenarios, which CI leaves out; rest, which is all else; all; "
        f"{', '.join(plan.GROUPS)}; tests, which is all but lints; "
        "a job such as system/takeover; or those of its tests whose names contain a text, as in system/takeover::killed"
    )
    parser.add_argument("words", nargs="*", metavar="GROUP", default=["quick"], help=groups)
    parser.add_argument("--list", action="store_true", help="build, and only show the jobs")
    parser.add_argument(
        "--without",
        action="append",
        default=[],
        metavar="TEXT",
        help="leave out the Rust tests with this in their name",
    )
    parser.add_argument("--stress", action="store_true", help="repeat the jobs while all cores are kept busy")
    parser.add_argument(
        "--rounds", type=int, metavar="N", help=f"how often --stress runs each; default: {stress.ROUNDS}"
    )
    arguments = parser.parse_intermixed_args()
    if arguments.rounds is not None and not (arguments.stress and 1 <= arguments.rounds <= 1000):
        parser.error("--rounds needs --stress, and a number from 1 to 1000")
    for word in arguments.words:
        if word in ("quick", "rest") and len(arguments.words) > 1:
            parser.error(f"{word} cannot be combined with other groups")
        if "/" not in word and word not in ["quick", "rest", "scenarios", "all", "tests", *plan.GROUPS]:
            parser.error(f"there is no group {word}. Choose from {groups}")
    selected = find_jobs(arguments.words, arguments.without)
    if arguments.list:
        print(*sorted(f"{plan.group(job.name):<12} {job.name}" for job in selected), sep="\n")
        return 0
    logs = workspace.target_directory() / "tests-run"
    logs.mkdir(exist_ok=True)
    print(f"The output of each job is in {logs}")
    if arguments.stress:
        selected = stress.repeated(selected, arguments.rounds or stress.ROUNDS)
    with stress.busy_cores() if arguments.stress else contextlib.nullcontext():
        results, problems = run(selected, logs, arguments.words)
    return report(results, problems, quick.LEFT_OUT if "quick" in arguments.words else "")


if __name__ == "__main__":
    workspace.exit_with(main)

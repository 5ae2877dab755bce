"""The jobs of tests/run, their groups and their lanes.

A job is a check, a test program, or a module of a crate's test program, such as `system/takeover`. Each module runs as
a process of its own, so that its tests share servers only with each other.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from pathlib import Path

from jobs import Job, Lane
from workspace import TESTED, Program, clippy

#: A job belongs to the first group that has a pattern for it.
GROUPS = {
    "lints": ["lints/*"],
    "docs": ["docs/*"],
    "models": ["checks/*"],
    "core": ["core/*", "proto/*", "generator/*", "wire/*"],
    "simulation": ["simulation/*"],
    "log": ["log/*", "coordinator/decision_log_*", "system/log_*", "system/sql_mutants"],
    "console": ["*/console", "console/*", "access/*"],
    "coordinator": ["coordinator/*"],
    "sdk": ["*sdk/*"],
    "gateway": ["gateway/*", "cli/gateway", "cli/django", "cli/runbooks.*"],
    "clients": ["clients/*"],
    "relay": ["relay/*", "cli/relay"],
    "python": ["system/python_sdk", "system/other_language", "cli/plain_http"],
    "conformance": ["*/conformance", "conformance/*"],
    "bench": ["cli/bench_*", "bench/*", "benches/*"],
    "cli": ["cli/*", "demo/*", "documents/*", "terminal/*"],
    "ways": ["system/ways*", "system/serial"],
    "gauntlet": ["system/*gauntlet", "system/rolling_kill"],
    "system": ["system/*"],
    "examples": ["examples/*"],
    "tools": ["*"],
}

#: Long jobs that `.ci/run` leaves out to save time. A soak draws them, and every release must pass them. Each also
#: belongs to one of the groups above.
SCENARIOS = [
    # The operators' procedures
    *(f"cli/runbooks.{name}" for name in ("backup", "restore", "move", "replacement", "snapshots", "tools")),
    *(f"cli/runbooks.{name}" for name in ("failover", "two_primaries", "outages", "order", "on_call")),
    *(f"cli/{module}" for module in ("backup", "restore", "publications", "demo", "bench_transfer")),
    "benches/floors",
    *(f"system/{module}" for module in ("conformance", "console", "resource_restore")),
    # A log on several servers. CI keeps a sample of its model, and system/log_majority.
    *("coordinator/decision_log_majority", "cli/log_servers"),
    # Seeded runs and mutants. CI keeps the simulation of the core, one gauntlet, and all situations of the ways.
    *(f"system/{module}" for module in ("effects_gauntlet", "keys_gauntlet", "rolling_kill", "serial", "sql_mutants")),
    *("system/ways.seeded", "simulation/full_stack"),
    # CI keeps each package's linters, and the tests in `CLIENT_CORE`.
    *("clients/*.more", "clients/together", "clients/mariadb"),
]

#: The ways on which CI compares branches with plain transactions. The others share their code with one of these.
ORDINARY_IN_CI = [f"{way}::ordinary_transactions" for way in ("connection", "handle", "gateway", "python")]

#: The packages that tests/frameworks judges.
CLIENT_PACKAGES = ["spring", "go", "node", "sqlalchemy"]

#: The files of tests/frameworks that the job `clients/PACKAGE` runs. `clients/PACKAGE.more` runs the others.
CLIENT_CORE = ["test_packages.py", "test_blocks.py", "test_adoption.py", "test_tenants.py", "test_migration_tools.py"]

#: How many tests of a job that waits run at once, if not three.
THREADS = {
    "system/ways": 4,
    "system/ways.seeded": 4,
    "system/crash_points": 5,
    "system/embedded": 5,
    "system/log_failover": 5,
    "system/log_full": 5,
}

#: Modules whose tests are long and share nothing. Each test is a job, such as `cli/runbooks.restore`.
SPLIT = ["cli/runbooks"]

#: The tests of two lanes. All others wait.
COMPUTES = ["checks/*", "relay/unit", "simulation/full_stack"]
LOADS = [*GROUPS["gauntlet"], "benches/floors", "cli/bench_transfer", "system/serial"]

#: Variants of the gauntlet that only tests/full runs. Their small minimums in tests/gate.txt are for `NAME.short`.
ONLY_IN_FULL = ["gateway_gauntlet", "last_branch_gauntlet", "majority_gauntlet"]

#: The longest jobs. They begin first, so that none of them runs alone at the end.
FIRST = [
    "system/ways*",
    "system/conformance",
    "system/console",
    "cli/runbooks.*",
    "system/python_sdk",
    "cli/branch",
    "cli/demo",
    "cli/gateway",
    "cli/django",
    "system/log_full",
    "system/crash_points",
    "clients/*",
]


def matches(name: str, patterns: Iterable[str]) -> bool:
    """Whether a job's name fits one of the patterns."""
    return any(fnmatchcase(name, pattern) for pattern in patterns)


def group(name: str) -> str:
    """A job's group."""
    return next(group for group, patterns in GROUPS.items() if matches(name, patterns))


def is_selected(name: str, word: str) -> bool:
    """Whether a word of the command line asks for this whole job."""
    if word in ("all", "quick"):
        return True
    if word in ("rest", "scenarios"):
        return matches(name, SCENARIOS) == (word == "scenarios")
    return (
        group(name) != "lints"
        if word == "tests"
        else word == group(name) or fnmatchcase(name, word) or name.startswith(f"{word}.")
    )


def asked_for(words: Sequence[str], name: str, tests: Sequence[str]) -> list[str]:
    """The tests of a job that the words ask for. `JOB::TEXT` asks for those whose names contain the text."""
    texts = [text for job, _, text in (word.partition("::") for word in words) if is_selected(name, job)]
    return [test for test in tests if any(text in test for text in texts)]


def answers(job: Job, word: str) -> bool:
    """Whether the job runs something that the word asks for."""
    return is_selected(job.name, word) or bool(asked_for([word], job.name, job.names))


def rank(job: Job) -> tuple[bool, int]:
    """The order in which jobs get their places. Loads run one after the other, so they come first."""
    listed = (place for place, pattern in enumerate(FIRST) if fnmatchcase(job.name, pattern))
    return job.lane is not Lane.LOADS, next(listed, len(FIRST))


#: The part of the clients' suite that CI repeats with a database in MariaDB.
ON_MARIADB = [f"--client={name}" for name in ("go", "sqlalchemy", "node")]
ON_MARIADB += ["test_mysql.py", "test_blocks.py", "test_services.py", "node"]


def counting_jobs(layer: str, counter: str) -> list[str]:
    """The names that the job which writes this counter may have."""
    if layer == "cuts" or (layer == "ways" and counter != "situations"):
        return ["system/ways.seeded"]
    return [f"{folder}/{layer}" for folder in ("checks", "simulation", "system")]


def checks(python: Path) -> list[Job]:
    """The jobs that need no test program. `python` is the folder with the programs of the Python environment."""
    ruff, mypy = str(python / "ruff"), [str(python / "mypy"), "--strict", "--cache-dir", str(python.parent / "mypy")]
    interpreter = [str(python / "python"), "-B"]
    clients = ["env", f"PACTUM={python.parents[1] / 'debug/pactum'}", "tests/frameworks/run", "--first-variants"]
    more = [f"--ignore={file}" for file in CLIENT_CORE]
    return [
        *(Job(f"clients/{name}", [*clients, "--client", name, *CLIENT_CORE], Lane.WAITS) for name in CLIENT_PACKAGES),
        *(Job(f"clients/{name}.more", [*clients, "--client", name, *more], Lane.WAITS) for name in CLIENT_PACKAGES),
        Job("clients/together", [*clients, "-k", "all_languages"], Lane.WAITS),
        Job("clients/mariadb", [*clients, "--mysql=mariadb", *ON_MARIADB], Lane.WAITS),
        Job("clients/mariadb.django", [*clients[:-1], "--mysql=mariadb", "--client=django"], Lane.WAITS),
        # It comes before clippy, since it would wait for cargo's lock until that has ended.
        Job("docs/examples", ["cargo", "test", *TESTED, "--doc", "--no-fail-fast"], tests=1),
        Job("lints/rustfmt", ["cargo", "fmt", "--all", "--check"]),
        Job("lints/ruff", [ruff, "check", "--no-cache"]),
        Job("lints/ruff_format", [ruff, "format", "--check", "--no-cache"]),
        Job("lints/mypy_sdk", [*mypy, "src", "benchmarks"], directory=Path("participant-sdk/python")),
        Job("lints/mypy_django_package", [*mypy, "src"], directory=Path("participant-sdk/django")),
        Job("lints/mypy_runner", [*mypy, "--exclude", "test_", "."], directory=Path("tests/runner")),
        Job("lints/mypy_kit", [*mypy, "kit"], directory=Path("tests/python")),
        Job("lints/mypy_checks", [*mypy, *map(str, sorted(Path("tests/checks").glob("gateway_*.py")))]),
        Job("lints/mypy_patroni", [*mypy, *map(str, sorted(Path("tests/checks").glob("patroni_*.py")))]),
        Job("lints/mypy_runbooks", [*mypy, "tests/runbooks"]),
        Job("lints/mypy_traffic", [*mypy, "tests/traffic", "tests/health"]),
        Job("lints/mypy_incidents", [*mypy, "tests/incidents", "tests/image"]),
        Job("lints/mypy_serial", [*mypy, "tests/serial"]),
        Job("lints/mypy_proxies", [*mypy, "tests/checks/proxies_run.py"]),
        Job("lints/mypy_features", [*mypy, "tests/checks/feature_speed.py"]),
        Job("lints/mypy_release", [*mypy, "coordinator/deploy", *map(str, Path("tests/checks").glob("release_*.py"))]),
        Job("lints/mypy_django", [*mypy, "--explicit-package-bases", "."], directory=Path("examples/gateway/django")),
        Job("lints/references", [*interpreter, "tests/runner/references.py"]),
        Job("lints/circles", [*interpreter, "tests/runner/circles.py"]),
        Job("lints/layers", [*interpreter, "tests/runner/layers.py"]),
        Job("lints/sessions", [*interpreter, "tests/runner/sessions.py"]),
        Job("lints/shipped", [*interpreter, "tests/runner/shipped.py"]),
        Job("lints/version", [*interpreter, "coordinator/deploy/version.py"]),
        Job("lints/clippy", clippy()),
        Job("runner/unit", [*interpreter, "-m", "unittest", "--buffer"], directory=Path("tests/runner")),
    ]


def job_name(program: str, test: str) -> str:
    """The job that runs a test of this program."""
    if "/" in program:
        return program
    module, _, rest = test.partition("::")
    name = f"{program}/{module}"
    if name == "system/ways" and not rest.endswith("situations") and rest not in ORDINARY_IN_CI:
        return f"{name}.seeded"
    return f"{name}.{rest.removeprefix('r#')}" if name in SPLIT else name


def tests(
    program: Program, choose: Callable[[str, Sequence[str]], list[str]], without: Sequence[str] = ()
) -> Iterator[Job]:
    """The jobs that together run each chosen test of the program once."""
    parts = defaultdict(list)
    for test in program.tests():
        if not any(text in test for text in without):
            parts[job_name(program.name, test)].append(test)
    for name, every in parts.items():
        if not (names := choose(name, every)):
            continue
        lane = Lane.COMPUTES if matches(name, COMPUTES) else Lane.LOADS if matches(name, LOADS) else Lane.WAITS
        threads = THREADS.get(name, 3 if lane is Lane.WAITS else 1)
        command = [program.path, f"--test-threads={threads}", "--exact", *names]
        yield Job(name, command, lane, program.directory, len(names), names)

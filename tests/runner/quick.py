"""Divides the tests of CI between the group `quick`, which a plain `tests/run` runs, and the group `rest`.

`quick` needs no server but PostgreSQL, and its tests should take about three minutes on two slow cores.
"""

from collections.abc import Sequence

from plan import matches

#: The test programs that it builds.
PROGRAMS = ["transitions", "exhaustive", "journal", "majority", "coordinator", "sdk", "gateway", "relay", "system"]

#: The layers of tests/gate.txt that it runs whole.
LAYERS = ["exhaustive", "journal"]

#: Its tests, as `JOB TEST`.
TESTS = [
    "core/transitions *",
    *(f"checks/{layer} *" for layer in LAYERS),
    "checks/majority scopes::two_*",
    *(f"coordinator/{module} *" for module in ("acts", "faults", "http", "lifecycle", "several", "transactions")),
    "coordinator/decision_log_postgres *::running::*",
    *(f"sdk/{module} *" for module in ("application*", "closures", "context_layer", "participant")),
    *(f"sdk/postgres_resource *::{module}::*" for module in ("at_commit", "begin", "contract", "votes")),
    *(f"gateway/{module} *" for module in ("aborts", "bad_input", "commits", "several", "stopping")),
    *(f"relay/{module} *" for module in ("bad_days", "publishing", "webhook")),
    *(f"system/{module} *" for module in ("atomicity", "closures", "crash_points")),
]

#: Those among them that need another server.
EXCEPT = ["*mariadb*"]

LEFT_OUT = """\
Left out: lints, the command, the console, Python, MariaDB, NATS, PgBouncer, the examples, most unit tests, simulations,
failovers, gauntlets, and the suite of all ways. To run these:  tests/run all    The long checks:  tests/full"""


def quick(job: str, tests: Sequence[str]) -> list[str]:
    """The tests of a job that are in `quick`."""
    return [test for test in tests if matches(f"{job} {test}", TESTS) and not matches(test, EXCEPT)]


def rest(job: str, tests: Sequence[str]) -> list[str]:
    """All others. A model reaches its minimums only as a whole, so a sample of it runs again."""
    done = quick(job, tests)
    others = [test for test in tests if test not in done]
    return list(tests) if others and job.startswith("checks/") else others

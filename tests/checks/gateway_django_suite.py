"""Runs tests of Django itself with Pactum's backend, through the gateway.

Arguments: the command `pactum`, and a folder that has `tests` from the sources of the installed Django. The report is
written there. The gateway's metrics must show the connections of the tests.
"""

import json
import os
import sys
from pathlib import Path

from gateway_django import expect
from gateway_packages_stage import DATABASES, PROJECTS, start_databases
from gateway_stage import ENVIRONMENT, processes, report, say, start_gateway
from patroni_cluster import reserve_port

LABELS = ["transactions", "transaction_hooks", "select_for_update", "multiple_database"]
LABELS += ["backends.base", "backends.postgresql", "backends.tests"]

#: The tests that fail in each version of Django that has them, and why.
KNOWN = {
    "backends.base.test_base.ExecuteWrapperTests.test_wrapper_connection_specific": (
        "it expects only its own wrapper in `execute_wrappers`, where the backend keeps one too"
    ),
    "backends.base.test_base.DatabaseWrapperTests.test_release_memory_without_garbage_collection": (
        "that wrapper refers to its connection, so only the garbage collector frees them"
    ),
    "backends.base.test_creation.TestDbCreationTests.test_serialize_deprecation": (
        "a warning names the caller of `create_test_db`, which is the backend's method of that name"
    ),
}


def check(command: str, sources: Path) -> int:
    server = start_databases()
    urls = {name: f"postgres://me:secret@127.0.0.1:{server.port}/{name}" for name in DATABASES}
    monitor = reserve_port()
    written = sources.absolute() / "report.json"
    written.unlink(missing_ok=True)
    settings = {
        "GATEWAY_PORT": str(start_gateway(command, urls["orders"], urls, monitor=monitor)),
        "MONITOR_PORT": str(monitor),
        "SERVER_PORT": str(server.port),
        "REPORT": str(written),
        "PYTHONPATH": f"{PROJECTS}{os.pathsep}{ENVIRONMENT['PYTHONPATH']}",
    }
    arguments = [sys.executable, "runtests.py", "--settings=suite.settings", "--parallel=1", "--noinput", *LABELS]
    processes.run(arguments, cwd=sources / "tests", env=ENVIRONMENT | settings, timeout=3600)

    found = json.loads(written.read_text())
    for test, trace in found["failed"].items():
        say(f"{test} fails: {KNOWN.get(test, trace)}")
    say(", ".join(f"{len(found[result])} {result}" for result in ("passed", "failed", "skipped")))
    say(f"{len(found['through_gateway'])} connections went through the gateway")
    expect("connections past the gateway", found["past_gateway"], [])
    expect("databases with clients in the gateway's metrics", set(found["through_gateway"]), set(DATABASES))
    expect("new failures", found["failed"].keys() - KNOWN.keys(), set())
    expect("known failures that pass", KNOWN.keys() & found["passed"], set())
    return len(found["passed"])


if __name__ == "__main__":
    report(check)

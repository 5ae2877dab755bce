"""Runs tests of Django itself with Pactum's backend, through the gateway.

PACTUM is the path of the command. The argument is a folder that has `tests` from the sources of the installed Django.
The report is written there. The gateway's metrics must show the connections of the tests.
"""

import json
import os
import sys
from pathlib import Path

from gateway_packages_stage import DATABASES, PROJECTS
from kit import INHERITED, Shop, expect, run, say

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


def check(sources: Path) -> int:
    shop = Shop(*DATABASES)
    gateway = shop.start_gateway(port=shop.server.port)
    written = sources.absolute() / "report.json"
    written.unlink(missing_ok=True)
    settings = {
        "GATEWAY_PORT": str(gateway.port),
        "MONITOR_PORT": str(gateway.monitor),
        "SERVER_PORT": str(shop.server.port),
        "REPORT": str(written),
        "PYTHONPATH": f"{PROJECTS}{os.pathsep}{INHERITED['PYTHONPATH']}",
    }
    arguments = [sys.executable, "runtests.py", "--settings=suite.settings", "--parallel=1", "--noinput", *LABELS]
    run(arguments, cwd=sources / "tests", env=INHERITED | settings, timeout=3600)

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
    print(check(Path(sys.argv[1])))

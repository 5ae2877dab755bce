"""Runs the tests of pgx directly and through the gateway, on one server, and compares them test by test.

PACTUM is the path of the command. The argument is a folder for the test programs and their output.
"""

import json
import re
import sys
import time
from collections import Counter
from pathlib import Path

from kit import INHERITED, PASSWORD, Gateway, Postgres, database_options, run, say, start, temporary_directory
from kit.postgres import url

MODULE = "github.com/jackc/pgx/v5@v5.10.0"

#: Left out are the pool (pgxpool), the logger (tracelog), and packages that use no database.
PACKAGES = {"pgx": ".", "pgconn": "pgconn", "pgtype": "pgtype", "stdlib": "stdlib"}

#: Tests that are left out. pgx itself skips those that need TLS, OAuth, PgBouncer, CrateDB or one special role.
LEFT_OUT = [
    # They connect to addresses that are not those of this check.
    "TestConnectFailsWithResolveFailureAndFailedConnectionAttempts",
    "TestConnectWithConnectionRefused",
    "TestConnectWithDirectSSLNegotiation",
    "TestConnectWithFallback",
    "TestSNISupport",
    "TestTraceConnect",
    # Slow: a third of the time of all tests.
    "TestListenNotifyWhileBusyIsSafe",
    # They use no server, and some depend on the user's files.
    "TestParseConfig.*",
]

#: Tests whose result may differ through the gateway, each with its reason.
DIFFERENCES: dict[str, str] = {}

#: Logins that pgx knows from its own setup, and how the server checks their passwords.
LOGINS = {"PLAIN": ("pgx_pw", "password"), "MD5": ("pgx_md5", "md5"), "SCRAM": ("pgx_scram", "scram-sha-256")}


def build(folder: Path) -> Path:
    """Builds the test programs, and returns the folder of the sources."""
    download = ["go", "mod", "download", "-json", MODULE]
    sources = Path(json.loads(run(download, cwd=folder))["Dir"])
    for name, package in PACKAGES.items():
        run(["go", "test", "-c", "-vet=off", "-o", folder / f"{name}.test"], cwd=sources / package)
    return sources


def prepare_server(sources: Path) -> Postgres:
    server = Postgres.on_disk()
    server.restart(unix_socket_directories=server.home)
    rules = [f"host all {login} 127.0.0.1/32 {method}\n" for login, method in LOGINS.values()]
    access = server.data / "pg_hba.conf"
    access.write_text("".join(rules) + access.read_text())
    server.psql("SELECT pg_reload_conf()", "CREATE DATABASE pgx_template")
    server.psql(rf"\include '{sources}/testsetup/postgresql_setup.sql'", database="pgx_template")
    return server


def run_tests(way: str, folder: Path, sources: Path, port: int, sockets: Path) -> dict[str, str]:
    """Returns PASS, FAIL or SKIP for each test and subtest."""

    def address(host: object = "127.0.0.1", user: str = "postgres", password: str = PASSWORD) -> str:
        return f"host={host} port={port} user={user} password={password} dbname=pgx_test"

    environment = {
        **INHERITED,
        **{"PGHOST": "127.0.0.1", "PGPORT": str(port), "PGPASSFILE": str(folder / "none")},
        **{"PGX_TEST_DATABASE": address(), "PGX_TEST_TCP_CONN_STRING": address()},
        "PGX_TEST_UNIX_SOCKET_CONN_STRING": address(sockets),
    }
    for kind, (login, _) in LOGINS.items():
        environment[f"PGX_TEST_{kind}_PASSWORD_CONN_STRING"] = address(user=login, password="secret")
    results, started = {}, time.monotonic()
    for name, package in PACKAGES.items():
        log = folder / f"{name}.{way}.log"
        options = ["-test.v", "-test.parallel=4", "-test.timeout=10m", f"-test.skip=^({'|'.join(LEFT_OUT)})$"]
        log.unlink(missing_ok=True)
        tests = start([folder / f"{name}.test", *options], log, cwd=sources / package, env=environment)
        tests.process.wait()
        text = tests.printed()
        if not re.search(r"^(PASS|FAIL)$", text, re.MULTILINE):
            sys.exit(f"The tests have not run to their end. See {log}")
        for result, test in re.findall(r"^ *--- (PASS|FAIL|SKIP): (\S+)", text, re.MULTILINE):
            results[f"{name}/{test}"] = result
    say(f"{way}: {dict(Counter(results.values()))} in {time.monotonic() - started:.0f} s")
    return results


def check(folder: Path) -> int:
    sources, directory = build(folder), temporary_directory()
    server = prepare_server(sources)
    fresh = ["DROP DATABASE IF EXISTS pgx_test WITH (FORCE)", "CREATE DATABASE pgx_test TEMPLATE pgx_template"]

    server.psql(*fresh)
    direct = run_tests("direct", folder, sources, server.port, server.home)
    server.psql(*fresh)
    urls = {"log": server.url, "pgx_test": url(server.port, database="pgx_test")}
    port = Gateway().start(*database_options(urls), f"--socket={directory}").port
    through = run_tests("gateway", folder, sources, port, directory)

    problems = []
    for test in sorted({*direct, *through}):
        before, after = direct.get(test, "missing"), through.get(test, "missing")
        finding = f"{test}: {before} directly, {after} through the gateway"
        if before != after and test in DIFFERENCES:
            say(f"{finding}. {DIFFERENCES[test]}")
        # A test that fails both ways compares nothing.
        elif before != after or before == "FAIL":
            problems.append(finding)
    if problems:
        sys.exit("\n".join([*problems, f"The output of the tests is in {folder}"]))
    return sum(result == "PASS" for result in through.values())


if __name__ == "__main__":
    print(check(Path(sys.argv[1])))

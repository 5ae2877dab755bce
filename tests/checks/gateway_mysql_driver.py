"""Runs the tests of go-sql-driver directly and through the gateway, on one server, and compares them test by test.

PACTUM is the path of the command. The argument is a folder for the test program and its output.
"""

import json
import re
import sys
from collections import Counter
from pathlib import Path

from kit import INHERITED, Gateway, free_port, run, say, start, temporary_directory
from kit.mysql import Mysql

MODULE = "github.com/go-sql-driver/mysql@v1.11.0"


def run_tests(way: str, folder: Path, sources: Path, port: int) -> dict[str, str]:
    """Returns PASS, FAIL or SKIP for each test and subtest. Only those in driver_test.go use the server."""
    names = re.findall(r"^func (Test\w+)", (sources / "driver_test.go").read_text(), re.MULTILINE)
    login = {"MYSQL_TEST_USER": "me", "MYSQL_TEST_PASS": "secret", "MYSQL_TEST_ADDR": f"127.0.0.1:{port}"}
    (log := folder / f"{way}.log").unlink(missing_ok=True)
    options = ["-test.v", "-test.parallel=4", "-test.timeout=10m", f"-test.run=^({'|'.join(names)})$"]
    tests = start([folder / "driver.test", *options], log, cwd=sources, env=INHERITED | login)
    tests.process.wait()
    if not re.search(r"^(PASS|FAIL)$", text := tests.printed(), re.MULTILINE):
        sys.exit(f"The tests have not run to their end. See {log}")
    results = {test: result for result, test in re.findall(r"^ *--- (PASS|FAIL|SKIP): (\S+)", text, re.MULTILINE)}
    say(f"{way}: {dict(Counter(results.values()))}")
    return results


def is_known(kind: str, test: str) -> bool:
    """MySQL 9 turns a zero date into NULL where this test expects the time 00:00:00."""
    return kind == "mysql" and test.startswith("TestDateTime")


def check(kind: str, folder: Path, sources: Path) -> int:
    with Mysql(
        kind, "gotest", with_tls=True, local_infile="ON", max_allowed_packet="48M", performance_schema="ON"
    ) as server:
        direct = run_tests(f"{kind}.direct", folder, sources, server.port)
        port, keys = free_port(), [f"--listen-{name}={server.home}/{name}.pem" for name in ("cert", "key")]
        database = f"--database=gotest={server.url('gotest')}?listen={port}"
        with Gateway(folder / f"{kind}.log").start(
            f"--log=sqlite:{temporary_directory()}/log.db", database, *keys, "--unsafe-plaintext"
        ):
            through = run_tests(f"{kind}.gateway", folder, sources, port)

    problems = [
        f"{test}: {direct.get(test)} directly, {through.get(test)} through the gateway"
        for test in sorted({*direct, *through})
        # A test that fails both ways compares nothing.
        if direct.get(test) != through.get(test) or (direct[test] == "FAIL" and not is_known(kind, test))
    ]
    if problems:
        sys.exit("\n".join([*problems, f"The output of the tests is in {folder}"]))
    return sum(result == "PASS" for result in through.values())


if __name__ == "__main__":
    home = Path(sys.argv[1])
    module = Path(json.loads(run(["go", "mod", "download", "-json", MODULE], cwd=home))["Dir"])
    run(["go", "test", "-c", "-vet=off", "-o", home / "driver.test"], cwd=module)
    print(sum(check(kind, home, module) for kind in ("mariadb", "mysql")))

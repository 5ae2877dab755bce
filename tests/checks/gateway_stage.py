"""The names under which release_kafka.py uses the test kit."""

import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

sys.path.append(str(Path(__file__).resolve().parents[1] / "python"))

import kit  # noqa: E402

ENVIRONMENT, say = kit.INHERITED, kit.say
postgres = SimpleNamespace(account=kit.server_account, temporary_directory=kit.temporary_directory)
processes = SimpleNamespace(cleanup=kit.cleanup, run=kit.run, start=kit.start, Failure=kit.Failure)
processes.wait_until = lambda condition, failure: kit.until(f"this is no longer true: {failure}", condition)


def start_server(_directory: Path) -> SimpleNamespace:
    server = kit.Postgres.on_disk()
    return SimpleNamespace(url=server.url, sql=server.psql)


def report(check: Callable[[str, Path], int]) -> None:
    print(check(sys.argv[1], Path(sys.argv[2])))

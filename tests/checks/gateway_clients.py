"""Runs each example through the cases of coordinator/cli/tests/gateway/examples.rs.

Arguments: the command `pactum`, and the folder with the built examples.
"""

import subprocess
import sys
from pathlib import Path
from typing import Any

from gateway_stage import ENVIRONMENT, postgres, processes, report, say, start_gateway, start_server

EXAMPLES = {
    "sqlalchemy": [sys.executable, "-B", "buy.py"],
    # Without its second compiler, Java starts in half the time.
    "spring": ["java", "-XX:TieredStopAtLevel=1", "-jar", "target/buy.jar"],
    "gorm": ["./buy"],
    "knex": ["node", "buy.js"],
    "rails": ["ruby", "buy.rb"],
    "laravel": ["php", "-d", "display_errors=stderr", "buy.php"],
}

#: An item, and the constraint that refuses it. The stock has no chair, and the orders refuse a second vase at COMMIT.
CASES = [("lamp", None), ("chair", "items_pieces_check"), ("vase", None), ("vase", "orders_item_excl")]

TABLES = {"orders": "orders", "stock": "items"}


def sql(server: Any, database: str, *statements: str) -> str:
    return str(server.sql(rf"\connect {database}", "SET ROLE me", *statements))


def expect(what: str, found: object, expected: object, output: str) -> None:
    if found != expected:
        sys.exit(f"{output}\n{what}: expected {expected!r}, found {found!r}")


def check(command: str, built: Path) -> int:
    server = start_server(postgres.temporary_directory() / "server")
    server.sql("CREATE ROLE me LOGIN PASSWORD 'secret'", *(f"CREATE DATABASE {name} OWNER me" for name in TABLES))
    urls = {name: f"postgres://me:secret@127.0.0.1:{server.port}/{name}" for name in TABLES}
    environment = {**ENVIRONMENT, "GATEWAY_PORT": str(start_gateway(command, urls["orders"], urls))}
    chosen = [name for name in EXAMPLES if (built / "present" / name).exists()]
    examples = [Path(age, name) for name in chosen for age in ("present", "copied") if (built / age / name).exists()]
    for example in examples:
        program = EXAMPLES[example.name]
        for database, table in TABLES.items():
            sql(server, database, f"DROP TABLE IF EXISTS {table}", Path(f"examples/gateway/{database}.sql").read_text())
        sold: list[str] = []
        for item, constraint in CASES:
            ended = subprocess.run(
                [*program, item], cwd=built / example, env=environment, capture_output=True, text=True, timeout=120
            )
            case, output = f"{example}, {item}", ended.stdout + ended.stderr
            told = [line for line in ended.stdout.splitlines() if "bought" in line]
            expect(
                case, (ended.returncode != 0, told), (True, []) if constraint else (False, [f"bought a {item}"]), output
            )
            if constraint:
                expect(f"{case}: the error names {constraint}", constraint in ended.stderr, True, output)
            else:
                sold.append(item)

            prepared = "SELECT count(*) FROM pg_prepared_xacts"
            processes.wait_until(lambda query=prepared: server.sql(query) == "0", f"{case}: a branch stays prepared")
            orders = sql(server, "orders", "SELECT item FROM orders ORDER BY id")
            expect(f"{case}: orders", orders.split(), sold, output)
            stock = sql(server, "stock", "SELECT name, pieces FROM items ORDER BY name")
            left = ["chair|0", *(f"{name}|{1000 - sold.count(name)}" for name in ("lamp", "vase"))]
            expect(f"{case}: stock", stock.split(), left, output)
            say(f"{case}: {f'refused by {constraint}' if constraint else 'committed'}")
    return len(examples)


if __name__ == "__main__":
    report(check)

"""Temporary MariaDB and MySQL servers. Each has the login `me` with the password `secret`, which has all rights."""

import os
import shutil
from pathlib import Path
from typing import Any

import pymysql

from .processes import ENVIRONMENT, ROOT, Command, Process, run
from .resources import free_port, give_to_server, server_account, temporary_directory
from .waiting import Failure

#: As in coordinator/tools/sandbox/postgres-server/src/mysql.rs. Settings for durability keep their defaults.
SETTINGS = {"bind_address": "127.0.0.1", "socket": "", "skip_name_resolve": "ON", "max_connections": 500}
SETTINGS_OF = {
    "mariadb": {"innodb_log_file_size": "16M", "character_set_server": "utf8mb4"},
    "mysql": {"mysqlx": "OFF", "log_bin_trust_function_creators": "ON"},
}


def program(kind: str) -> Path:
    """Finds the server of `mariadb` or `mysql`. PACTUM_MARIADB_BIN and PACTUM_MYSQL_BIN may name its folder."""
    installed = ROOT / (os.environ.get("CARGO_TARGET_DIR") or "target") / "mysql/bin"
    places = os.environ.get(f"PACTUM_{kind.upper()}_BIN") or f"{installed}:{os.environ['PATH']}:/usr/sbin:/usr/libexec"
    found = shutil.which("mariadbd" if kind == "mariadb" else "mysqld", path=places)
    if not found or ("MariaDB" in run([found, "--no-defaults", "--version"])) != (kind == "mariadb"):
        raise Failure(f"The server of {kind} is missing. Run tests/install{' mysql' if kind == 'mysql' else ''}.")
    return Path(found)


def client(kind: str, tool: str = "") -> Path:
    """Finds the client of `mariadb` or `mysql`, or another of its tools, such as `dump`."""
    name = f"mariadb-{tool}" if tool and kind == "mariadb" else kind + tool
    if not (found := shutil.which(name, path=f"{program(kind).parent}:{os.environ['PATH']}")):
        raise Failure(f"{name} is missing. Run tests/install{' mysql' if kind == 'mysql' else ''}.")
    return Path(found)


class Mysql(Process):
    """A running server of the kind `mariadb` or `mysql`, on a free port and with these databases."""

    def __init__(
        self,
        kind: str,
        *databases: str,
        on_disk: bool = False,
        with_tls: bool = False,
        wrapper: Command = (),
        **settings: object,
    ) -> None:
        self.kind, self.port = kind, free_port()
        home, server = give_to_server(temporary_directory(not on_disk)), program(kind)
        self.home = home
        (data := home / "data").mkdir()
        as_server: dict[str, Any] = {**server_account(), "env": ENVIRONMENT, "cwd": "/"}
        if with_tls:
            request = "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=localhost"
            run(request.split(), cwd=home)
            settings |= {f"ssl_{name}": give_to_server(home / f"{name}.pem") for name in ("cert", "key")}
        options = {**SETTINGS, **SETTINGS_OF[kind], "datadir": give_to_server(data), "tmpdir": home, **settings}
        command: Command = [server, "--no-defaults", *(f"--{name}={value}" for name, value in options.items())]

        script = "CREATE USER me IDENTIFIED BY 'secret';\nGRANT ALL ON *.* TO me WITH GRANT OPTION;\n"
        script += "".join(f"CREATE DATABASE {name};\n" for name in databases)
        if kind == "mariadb":
            tables = next((server.resolve().parents[1] / "share").glob("m*/m*_system_tables.sql")).read_text()
            script = f"CREATE DATABASE mysql;\nUSE mysql;\n{tables}\nFLUSH PRIVILEGES;\n{script}"
            run([*command, "--bootstrap"], input=script, **as_server)
        else:
            (file := home / "first.sql").write_text(script)
            run([*command, "--initialize-insecure", f"--init_file={give_to_server(file)}"], **as_server)

        super().__init__(
            [*wrapper, *command, f"--port={self.port}"], home / "log", ready="ready for connections", **as_server
        )
        self.start()

    def url(self, database: str, port: int | None = None) -> str:
        """Returns a database's URL. It leads to the server, or to a gateway or proxy at `port`."""
        return f"mysql://me:secret@127.0.0.1:{port or self.port}/{database}"

    def sql(self, database: str, *statements: str) -> str:
        """Runs the statements, and returns the first value of the last one's result."""

        login: dict[str, Any] = {"user": "me", "password": "secret", "database": database, "autocommit": True}
        with pymysql.connect(host="127.0.0.1", port=self.port, **login) as connection, connection.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
            return str((cursor.fetchone() or [""])[0])

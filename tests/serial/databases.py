"""The databases of a site, which the driver reaches without Pactum."""

import json
import subprocess
from typing import Any

from runbooks.servers import Server, connect, url
from runbooks.support import processes


class Postgres:
    def __init__(self, server: Server, name: str) -> None:
        server.sql(f"CREATE DATABASE {name} OWNER shop")
        self.url, self.prepared = url(server).removesuffix("postgres") + name, server.prepared
        self._session = connect(server.port, name, "shop")
        processes.cleanup.callback(self._session.close)

    def sql(self, statement: str) -> list[Any]:
        """Returns the first column."""
        cursor = self._session.execute(statement)
        return [row[0] for row in cursor] if cursor.description else []


class Mariadb:
    """The server of rust/mariadb.rs, which stops when its input ends."""

    def __init__(self, program: str) -> None:
        self._process = processes.start([program, "mariadb"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        processes.cleanup.callback(self._process.communicate)
        address: str = self._process.stdout.readline().strip()
        assert address, "MariaDB has not started"
        # The proxy must be able to read the statements.
        self.url = f"{address}?ssl-mode=disabled"

    def sql(self, statement: str) -> list[Any]:
        """Returns the first column."""
        print(statement, file=self._process.stdin, flush=True)
        return list(json.loads(self._process.stdout.readline()))

    def prepared(self) -> list[Any]:
        return self.sql("XA RECOVER")

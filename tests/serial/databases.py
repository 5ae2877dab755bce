"""The databases for the serializability tests. The services under test reach them through a proxy that delays commits.

The test itself connects to them directly.
"""

import json
import os
import random
import re
import time
from typing import Any
from urllib.parse import urlsplit

from kit import LIMIT, Proxy, cleanup, start
from kit.sql import Session
from runbooks.servers import Server, url

#: The proxy delays each commit by one of these times, in seconds, which it chooses at random.
DELAYS = (0.01, 0.08, 0.16)


class Delay:
    """A proxy that delays each commit of a prepared transaction by a random time.

    For a while, a transaction is then committed in only some of its databases. The attribute `url` leads to the given
    database through the proxy, and `commits` counts the delayed commits.
    """

    def __init__(self, url: str) -> None:
        proxy = Proxy(port := urlsplit(url).port or 0)
        proxy.before_request = self._delay
        self.url, self.commits = url.replace(f":{port}/", f":{proxy.port}/"), 0

    def _delay(self, _database: str, piece: bytes) -> None:
        if re.search(rb"COMMIT PREPARED|XA COMMIT", piece):
            self.commits += 1
            time.sleep(random.choice(DELAYS))


def create_database(server: Server, name: str) -> Session:
    server.sql(f"CREATE DATABASE {name} OWNER shop")
    return Session(url(server, database=name))


class Mariadb:
    """A MariaDB server, which a helper process (rust/mariadb.rs) starts and sends statements to.

    The helper stops the server when its standard input is closed.
    """

    def __init__(self, program: str) -> None:
        self._server = start([program, "mariadb"], talks=True, env=os.environ)
        cleanup.callback(self._server.process.communicate)
        # TLS is off, so that the proxy can read the statements.
        self.url = f"{self._server.hear(5 * LIMIT)}?ssl-mode=disabled"

    def sql(self, statement: str) -> list[Any]:
        """Runs a statement, and returns the first column."""
        self._server.tell(statement)
        return list(json.loads(self._server.hear()))

    def prepared(self) -> list[Any]:
        return self.sql("XA RECOVER")

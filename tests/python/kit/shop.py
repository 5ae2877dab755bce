"""The setup that the manual's examples assume: one PostgreSQL server with several databases, and gateways for them."""

from typing import Any

from .postgres import Postgres, psql, scram_secret, url
from .programs import Gateway, database_options
from .proxy import Proxy


class Shop:
    """A PostgreSQL server with the given databases. As in the examples, the login `me` (password `secret`) owns them.

    Gateways reach the databases through `proxy`, where a test can delay or cut their connections.
    """

    gateway_class = Gateway

    def __init__(self, *databases: str, on_disk: bool = False) -> None:
        self.databases = databases
        if on_disk:
            self.server = Postgres.on_disk(max_connections=300)
        else:
            self.server = Postgres.empty("shop", max_connections=300, shared_buffers="32MB")
        self.proxy = Proxy(self.server.port)
        self.server.psql(f"CREATE ROLE me LOGIN PASSWORD '{scram_secret('secret')}'")
        self.server.psql(*(f"CREATE DATABASE {name} OWNER me" for name in databases))

    def url(self, database: str, port: int | None = None) -> str:
        """Returns a database's URL for the login `me`. It leads to the server, or to a gateway or proxy at `port`."""
        return url(port or self.server.port, database=database, user="me", password="secret")

    def rows(self, database: str, statement: str, *more: str) -> list[str]:
        """Runs statements as the login `me` directly at the server, and returns the result rows as sorted lines."""
        return sorted(psql(self.url(database), statement, *more).splitlines())

    def start_gateway(self, *options: str, databases: tuple[str, ...] = (), port: int = 0, **more: Any) -> Gateway:
        """Starts a gateway for the given databases, or for all. `more` has keyword arguments for `Process`.

        The gateway reaches the databases at `port`, or else through the proxy. Unless `options` has `--log` or
        `--coordinator`, the gateway runs an embedded coordinator whose decision log is in the first database.
        """
        names = databases or self.databases
        urls = {name: self.url(name, port or self.proxy.port) for name in names}
        if not any(option.startswith(("--log=", "--coordinator=")) for option in options):
            urls["log"] = urls[names[0]]
        return self.gateway_class(**more).start(*database_options(urls), *options)

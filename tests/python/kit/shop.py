"""The shop of the manual's examples: one server with several databases, and gateways in front of them."""

from typing import Any

from .postgres import Postgres, psql, scram_secret, url
from .programs import Gateway, database_options
from .proxy import Proxy


class Shop:
    """A server with these databases. The login `me` owns them, and has the password `secret`, as in the examples.

    Gateways reach the databases through `proxy`, where a test can delay or cut their connections.
    """

    def __init__(self, *databases: str) -> None:
        self.databases = databases
        self.server = Postgres.empty("shop", max_connections=300, shared_buffers="32MB")
        self.proxy = Proxy(self.server.port)
        self.server.psql(f"CREATE ROLE me LOGIN PASSWORD '{scram_secret('secret')}'")
        self.server.psql(*(f"CREATE DATABASE {name} OWNER me" for name in databases))

    def url(self, database: str, port: int | None = None) -> str:
        """The URL for `me`, at the server itself or at the given port of a gateway or proxy."""
        return url(port or self.server.port, database=database, user="me", password="secret")

    def rows(self, database: str, statement: str, *more: str) -> list[str]:
        """Runs statements as `me`, without a gateway. Returns the sorted lines of `psql`."""
        return sorted(psql(self.url(database), statement, *more).splitlines())

    def start_gateway(self, *options: str, databases: tuple[str, ...] = (), port: int = 0, **more: Any) -> Gateway:
        """Starts a gateway for the given databases, or for all. `more` has options for its process.

        The gateway reaches the databases at `port`, or else through the proxy. Unless an option names a log or a
        coordinator, the gateway has a coordinator inside, whose log is in the first database.
        """
        names = databases or self.databases
        urls = {name: self.url(name, port or self.proxy.port) for name in names}
        if not any(option.startswith(("--log=", "--coordinator=")) for option in options):
            urls["log"] = urls[names[0]]
        return Gateway(**more).start(*database_options(urls), *options)

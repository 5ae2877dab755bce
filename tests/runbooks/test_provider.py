"""The section "From an empty server to a restored dump" of docs/databases/managed.md, with its SQL and commands.

`tests/full provider` runs it. Only the provider's set-up and the checks use a superuser.
"""

import contextlib
import itertools
import os
import re
import shlex
import string

from kit import ENVIRONMENT, LIMIT, PACTUM, PASSWORD, Answer, attempt, code_blocks, postgres, run, until
from kit.sql import Session

from .load import AMOUNTS, Transfers, check_amounts
from .programs import Gateway
from .servers import Server, connect
from .stage import Stage

CLIENTS = os.environ["NEWER_CLIENTS"]

TIME_LIMITS = {
    "statement_timeout": "30s",
    "lock_timeout": "5s",
    "idle_in_transaction_session_timeout": "10s",
    "idle_session_timeout": "5s",
}


def block(words: str) -> str:
    """The page's only block of code with these words."""
    [found] = [each for each in code_blocks("databases/managed") if words in each]
    return found


class Database(Server):
    """One database of a running server, for the checks that expect a server for each."""

    def __init__(self, server: Server, name: str) -> None:
        self.name, self.session = name, Session(postgres.url(server.port, database=name))

    def lock_out(self) -> None:
        self.sql(f"ALTER DATABASE {self.name} CONNECTION LIMIT 0")
        sessions = f"pg_stat_activity WHERE usename = 'shop' AND datname = '{self.name}'"
        until("the sessions have ended", lambda: not self.sql(f"SELECT pg_terminate_backend(pid) FROM {sessions}"))

    def let_in(self) -> None:
        self.sql(f"ALTER DATABASE {self.name} CONNECTION LIMIT -1")


class Provider(Stage):
    def setUp(self) -> None:
        """The processes keep the settings and timers that are shipped."""
        self.make_programs()
        self.one.settings = self.two.settings = ()
        (self.home / "pactum").symlink_to(PACTUM)

    def test_transfers_a_takeover_a_dump_and_a_restore(self) -> None:
        original = self.rent_server("provider")
        for database in (self.orders, self.stock):
            database.sql("SET ROLE shop; CREATE TABLE sales (number int UNIQUE DEFERRABLE INITIALLY DEFERRED)")
            database.sql("CREATE PUBLICATION changes FOR ALL TABLES")
        transfers = Transfers(self.orders, self.stock, self.gateways)
        self.install()
        self.start()
        self.trade()
        self.take_over()
        self.outlast_the_idle_limit(original)
        self.all_is_well()

        with transfers.running():
            earlier = transfers.committed()
            self.follow(block("backup dump"))
        check_amounts(self.orders.sql(AMOUNTS), self.stock.sql(AMOUNTS), transfers.committed())
        sold = self.orders.rows()
        self.relay.stop()
        self.stop_gateways()
        original.crash()

        self.rent_server("new-provider")
        self.follow(block("backup restore"))
        check_amounts(self.orders.sql(AMOUNTS), self.stock.sql(AMOUNTS), earlier)
        self.assertEqual(self.orders.rows(), sold)
        self.start()
        self.all_is_well(without_record="forgotten")

    def rent_server(self, name: str) -> Server:
        """The customer gets the login `admin`, and creates the databases."""
        server = Server.empty(name, shared_preload_libraries="pg_stat_statements", wal_level="logical")
        server.sql("ALTER DATABASE postgres OWNER TO postgres; DROP ROLE shop")
        server.sql(f"CREATE ROLE admin LOGIN CREATEDB CREATEROLE PASSWORD '{PASSWORD}'")
        server.psql("CREATE EXTENSION pg_stat_statements", database="template1")
        address = f"{PASSWORD}@127.0.0.1:{server.port}"
        self.urls = {name: f"postgres://shop:{address}/{name}" for name in ("orders", "stock")}
        self.urls["log"] = self.urls["orders"]
        self.psql(f"postgres://admin:{address}/postgres", block("CREATE ROLE").replace("secret", PASSWORD))
        for role, (setting, limit) in itertools.product(("admin", "shop"), TIME_LIMITS.items()):
            server.sql(f"ALTER ROLE {role} SET {setting} = '{limit}'")
        self.orders = Database(server, "orders")
        self.stock = Database(server, "stock")
        client_version = int(re.findall(r"\d+", self.follow("pg_dump --version"))[0])
        self.assertGreater(client_version, int(server.sql("SHOW server_version_num")[0]) // 10_000)
        return server

    def install(self) -> None:
        """The publication has no subscriber with tables, so step 2 of each refusal is enough."""
        for command in block("log migrate").splitlines():
            refusal = self.shell(command)
            self.assertNotEqual(refusal.code, 0)
            _, step = refusal.text.split("2. State that this is done.")
            self.psql(self.urls["orders"], "\n".join(re.findall(r"(?:CREATE|COMMENT) [^;]*;", step)))
            self.follow(command)

    def take_over(self) -> None:
        """A gateway is killed while two of its transactions have a prepared branch. It has decided one of them."""
        undecided = self.begin(self.one)
        # Without a commit order, the root commits although `stock` cannot be reached.
        self.orders.sql("ALTER DATABASE orders SET pactum.commit_order = 'none'")
        decided = self.begin(self.one)
        self.orders.sql("ALTER DATABASE orders RESET pactum.commit_order")
        self.stock.lock_out()
        self.assertEqual(decided.commit(), "committed")
        self.one.kill()
        self.assertEqual(len(self.stock.sql("SELECT gid FROM pg_prepared_xacts WHERE database = 'stock'")), 2)
        self.stock.let_in()
        self.settle()
        self.assertEqual(self.stock.rows() & {decided.number, undecided.number}, {decided.number})
        self.start_gateway(self.one)

    def outlast_the_idle_limit(self, server: Server) -> None:
        with contextlib.closing(connect(server.port, "orders", "shop")) as idle:
            session = f"SELECT pid FROM pg_stat_activity WHERE pid = {idle.info.backend_pid}"
            until("the server has ended an idle session", lambda: not server.sql(session))

    def start_gateways(self, *options: str) -> None:
        for gateway in self.gateways:
            self.start_gateway(gateway)

    def start_gateway(self, gateway: Gateway) -> None:
        command = string.Template(block("pactum gateway").replace("\\\n", "")).substitute(self.environment())
        gateway.start(*shlex.split(command.removeprefix("pactum gateway ")))

    def environment(self) -> dict[str, str]:
        path = f"{self.home}:{CLIENTS}:{ENVIRONMENT['PATH']}"
        return {**ENVIRONMENT, "PATH": path, "ORDERS": self.urls["orders"], "STOCK": self.urls["stock"]}

    def psql(self, url: str, statements: str) -> None:
        run([f"{CLIENTS}/psql", "-X", "--set=ON_ERROR_STOP=on", url], input=statements)

    def shell(self, commands: str) -> Answer:
        return attempt(["sh", "-ec", commands], cwd=self.home, env=self.environment(), timeout=2 * LIMIT)

    def follow(self, commands: str) -> str:
        answer = self.shell(commands)
        print(f"$ {commands.strip()}\n{answer.text}")
        self.assertEqual(answer.code, 0, answer.text)
        return answer.text

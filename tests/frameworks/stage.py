"""Starts the servers that the tests in this folder share. The class `Stage` holds them.

A *driver* is a small web service that uses Pactum through one framework. A test sends it *steps*, which are JSON
instructions such as "insert a row", and the driver runs them. Drivers connect to the load balancer `balancer`, which
forwards to two gateways. The gateways reach PostgreSQL through `proxy`, where a test can watch or delay their
statements.
"""

import signal
import subprocess
import threading

import psycopg
from kit import ROOT, Gateway, Proxy, Shop, WebServer, pactum, run, temporary_directory, until
from kit.sql import open_connection, value

NAMES = ("orders", "stock", "third", "fourth")

NOTES = "SELECT n FROM notes WHERE n > 0 ORDER BY n"

TABLES = """
CREATE TABLE notes (id serial PRIMARY KEY, n int UNIQUE DEFERRABLE INITIALLY DEFERRED CHECK (n > 0));
CREATE TABLE locks AS SELECT 0 AS n;
CREATE SEQUENCE conflicts;
CREATE FUNCTION conflict(times int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN
    IF nextval('conflicts') <= times THEN RAISE serialization_failure USING MESSAGE = 'a staged conflict'; END IF;
    RETURN 0;
END $$;
CREATE FUNCTION must(holds bool) RETURNS int LANGUAGE plpgsql AS $$ BEGIN
    IF NOT holds THEN RAISE 'it is not so'; END IF;
    RETURN 0;
END $$"""


class UnwatchedGateway(Gateway):
    """A gateway that nothing asks for its readiness. At SIGTERM it therefore stops without a grace period."""

    def __init__(self):
        super().__init__(stdout=subprocess.PIPE)

    def command_line(self):
        return [*super().command_line(), "-o", "json"]

    def wait_started(self):
        assert self.process.stdout.readline(), "the gateway has not started"


class Stage(Shop):
    gateway_class = UnwatchedGateway
    balancer_class = Proxy
    #: The databases that are in MySQL or MariaDB: see mysql_stage.py.
    in_mysql = ()

    def __init__(self, on_disk):
        super().__init__(*NAMES, "log", on_disk=on_disk)
        self.direct = {name: open_connection(self.url(name)) for name in self.databases}
        for name in NAMES:
            self.direct[name].execute(TABLES)
        pactum("outbox", "install", "--keys", "--database", self.url("orders"))

        self.folder = temporary_directory()
        request = "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=localhost"
        run([*request.split(), "-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1"], cwd=self.folder)
        self.gateways = {}
        self.balancer = self.balancer_class(self.add_gateway(), self.add_gateway())

    def add_gateway(self, *options, server_port=0, tls=True, log="log"):
        """Starts another gateway, and returns its port."""
        options += tuple(f"--listen-{name}={self.folder}/{name}.pem" for name in ("cert", "key") if tls)
        names = tuple(name for name in NAMES if name not in self.in_mysql)
        gateway = self.start_gateway(f"--log={self.url(log)}", *options, databases=names, port=server_port)
        self.gateways[gateway.port] = gateway
        return gateway.port

    def stop_gateway(self, port, how=signal.SIGTERM):
        self.gateways.pop(port).end(how)

    def cut_off(self):
        """Ends the drivers' connections, and leaves the drivers without any gateway until `restore`."""
        self.balancer.targets = []
        self.balancer.cut()

    def create_example_tables(self):
        """Creates the tables of examples/gateway, with their initial rows, in the databases `orders` and `stock`."""
        for database, table in ("orders", "orders"), ("stock", "items"):
            self.direct[database].execute(f"DROP TABLE IF EXISTS {table}")
            self.direct[database].execute((ROOT / f"examples/gateway/{database}.sql").read_text())

    def restore(self):
        """Undoes the faults that a test has caused, such as a stopped gateway."""
        self.proxy.before_request = None
        while len(self.gateways) < 2:
            self.add_gateway()
        self.balancer.targets = list(self.gateways)[:2]
        for name in NAMES:
            self.reset_conflicts(name)

    def reset_conflicts(self, database):
        self.direct[database].execute("SELECT setval('conflicts', 1, false)")

    def driver_settings(self, _port):
        """Returns further variables for a driver that reaches PostgreSQL at this port."""
        return {}

    def connect(self, database):
        """Opens a psycopg connection to a gateway, so that the test itself can act as a service in a transaction."""
        return psycopg.connect(self.url(database, next(iter(self.gateways))))

    def serve(self, function):
        """Starts a web server, and returns its URL.

        `function` gets the headers of each request, and returns the status and the headers of the response.
        """
        return WebServer(lambda headers, _: function(headers)).url

    def visit(self, function):
        """Returns a step that makes the driver send a request to the test, which runs `function` before it answers."""

        def answer(_headers):
            function()
            return 200, {}

        return {"op": "visit", "url": self.serve(answer)}

    def wait_for_sleeper(self):
        """Waits until some statement runs `pg_sleep`."""
        sleepers = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
        until("the statement runs", lambda: value(self.direct["log"], sleepers))

    def once_before(self, database, statement, function):
        """Runs `function` once, just before this statement of a gateway next reaches this database.

        Returns an event that is set when the function has run.
        """
        has_run = threading.Event()

        def watch(its_database, piece):
            if its_database == database and statement.encode() in piece:
                self.proxy.before_request = None
                function()
                has_run.set()

        self.proxy.before_request = watch
        return has_run

    def notes(self, database):
        """Returns the numbers that are committed in the table `notes` of a database."""
        return [n for (n,) in self.direct[database].execute(NOTES)]

    def take_rows(self):
        """Waits until no transaction is open or prepared. Then returns and deletes each database's rows in `notes`."""
        unfinished = """SELECT (SELECT count(*) FROM pg_prepared_xacts) + count(*) FROM pg_stat_activity
            WHERE datname <> 'log' AND usename = 'me' AND (backend_xid IS NOT NULL OR state ^@ 'idle in')"""
        until("no transaction is open or prepared", lambda: not value(self.direct["log"], unfinished))
        rows = [self.notes(name) for name in NAMES]
        for name in NAMES:
            self.direct[name].execute("DELETE FROM notes")
        return rows

    def expect(self, orders=(), stock=(), third=(), fourth=()):
        assert self.take_rows() == [list(orders), list(stock), list(third), list(fourth)]

"""Drivers connect to `balancer`, which leads to two gateways. Those reach PostgreSQL through `proxy`."""

import json
import os
import signal
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg
from gateway_proxy import Proxy
from gateway_stage import ENVIRONMENT, postgres, processes, start_server

NAMES = ("orders", "stock", "third", "fourth")

TABLES = """
CREATE TABLE notes (id serial PRIMARY KEY, n int UNIQUE DEFERRABLE INITIALLY DEFERRED CHECK (n > 0));
CREATE TABLE locks AS SELECT 0 AS n;
CREATE SEQUENCE conflicts;
CREATE FUNCTION conflict(times int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN
    IF nextval('conflicts') <= times THEN RAISE serialization_failure USING MESSAGE = 'a staged conflict'; END IF;
    RETURN 0;
END $$"""


def url(port, database):
    return f"postgres://me:secret@127.0.0.1:{port}/{database}"


def value(connection, query, *values):
    return connection.execute(query, values).fetchall()[0][0]


class Stage:
    def __init__(self):
        self.command, self.folder = os.environ["PACTUM"], postgres.temporary_directory()
        self.server = start_server(self.folder / "server", max_connections=300)
        self.server.sql(f"CREATE ROLE me LOGIN PASSWORD '{postgres.scram_secret('secret')}'")
        self.server.sql(*(f"CREATE DATABASE {name} OWNER me" for name in (*NAMES, "log")))
        self.direct = {name: psycopg.connect(url(self.server.port, name), autocommit=True) for name in (*NAMES, "log")}
        for name in NAMES:
            self.direct[name].execute(TABLES)
        install = [self.command, "outbox", "install", "--keys", "--database", url(self.server.port, "orders")]
        processes.run(install, env=ENVIRONMENT)

        request = "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=localhost"
        processes.run([*request.split(), "-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1"], cwd=self.folder)
        self.proxy = Proxy(self.server.port)
        self.gateways = {}
        self.balancer = Proxy(self.start_gateway(), self.start_gateway())

        self.web = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.web.functions = []
        threading.Thread(target=self.web.serve_forever, daemon=True).start()

    def start_gateway(self, *options, server_port=None, tls=True):
        """Returns its port."""
        server_port = server_port or self.proxy.port
        arguments = [self.command, "gateway", "-o", "json", f"--log={url(self.server.port, 'log')}", *options]
        arguments += [f"--listen-{name}={self.folder}/{name}.pem" for name in ("cert", "key") if tls]
        arguments += [f"--{name}=127.0.0.1:0" for name in ("listen", "monitor-listen", "admin-listen")]
        arguments += [f"--database={name}={url(server_port, name)}" for name in NAMES]
        gateway = processes.start(arguments, env=ENVIRONMENT, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
        port = int(json.loads(gateway.stdout.readline())["clients"].rpartition(":")[2])
        self.gateways[port] = gateway
        return port

    def stop_gateway(self, port, stop_signal=signal.SIGTERM):
        processes.stop(self.gateways.pop(port), stop_signal)

    def restore(self):
        """Ends the faults of a test."""
        self.proxy.before_request = None
        while len(self.gateways) < 2:
            self.start_gateway()
        self.balancer.targets = list(self.gateways)[:2]
        for name in NAMES:
            self.direct[name].execute("SELECT setval('conflicts', 1, false)")

    def connect(self, database):
        """Connects to a gateway as another service."""
        return psycopg.connect(url(next(iter(self.gateways)), database))

    def serve(self, function):
        """Returns a URL. The function gets the headers of each request, and returns a status and headers."""
        self.web.functions.append(function)
        return f"http://127.0.0.1:{self.web.server_port}/{len(self.web.functions) - 1}"

    def visit(self, function):
        """A step at which the function runs."""

        def answer(_headers):
            function()
            return 200, {}

        return {"op": "visit", "url": self.serve(answer)}

    def once_before(self, database, statement, function):
        """Runs the function when a gateway next sends this statement. Returns an event that is set afterwards."""
        has_run = threading.Event()

        def watch(its_database, piece):
            if its_database == database and statement.encode() in piece:
                self.proxy.before_request = None
                function()
                has_run.set()

        self.proxy.before_request = watch
        return has_run

    def rows(self, database):
        return [n for (n,) in self.direct[database].execute("SELECT n FROM notes WHERE n > 0 ORDER BY n")]

    def take_rows(self):
        """Returns and deletes the rows of each database, once no transaction is left open or prepared."""
        unfinished = """SELECT (SELECT count(*) FROM pg_prepared_xacts) + count(*) FROM pg_stat_activity
            WHERE datname <> 'log' AND usename = 'me' AND (backend_xid IS NOT NULL OR state ^@ 'idle in')"""
        processes.wait_until(lambda: not value(self.direct["log"], unfinished), "a transaction stays open or prepared")
        rows = [self.rows(name) for name in NAMES]
        for name in NAMES:
            self.direct[name].execute("DELETE FROM notes")
        return rows

    def expect(self, orders=(), stock=(), third=(), fourth=()):
        assert self.take_rows() == [list(orders), list(stock), list(third), list(fourth)]


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.headers.get("Transfer-Encoding") == "chunked":
            while len(self.rfile.read(int(self.rfile.readline(), 16) + 2)) > 2:
                pass

        status, headers = self.server.functions[int(self.path[1:])](self.headers)
        if status is None:
            return
        self.send_response(status)
        for name, text in {**headers, "Content-Type": "application/json", "Content-Length": "2"}.items():
            self.send_header(name, text)
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(b"{}")

    do_POST = do_GET

    def log_message(self, *_):
        pass

"""The stage for a run in which `stock`, or also `orders`, is in MySQL or MariaDB.

Each of these databases has a port of its own at each gateway, and so a load balancer and a proxy of its own. They
follow those of PostgreSQL, so that a test causes its faults in one way. These connections have no TLS, because a
gateway would then use it towards the server too, and the proxy could not see the statements. test_mysql.py covers TLS.
"""

from contextlib import suppress

import pymysql
from kit import Proxy, free_port, until
from kit.mysql import Mysql
from stage import Stage

#: Hibernate draws the ids of its rows from `notes_id_seq`, so they may be those of other rows.
TABLES = [
    "CREATE TABLE notes (id int AUTO_INCREMENT, n int, KEY (id), UNIQUE notes_n_key (n), "
    "CONSTRAINT notes_n_check CHECK (n > 0))",
    "CREATE TABLE locks AS SELECT 0 AS n",
    "CREATE TABLE conflicts ENGINE = MEMORY AS SELECT 0 AS n",
    """CREATE FUNCTION conflict(times int) RETURNS int BEGIN
        UPDATE conflicts SET n = n + 1;
        IF (SELECT n FROM conflicts) <= times THEN
            SIGNAL SQLSTATE '40001' SET MYSQL_ERRNO = 1213, MESSAGE_TEXT = 'a staged conflict';
        END IF;
        RETURN 0;
    END""",
    """CREATE FUNCTION must(holds bool) RETURNS int BEGIN
        IF NOT holds THEN SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'it is not so'; END IF;
        RETURN 0;
    END""",
    # INSERT … SELECT would lock what it reads, and so wait for a rival without the waiting rule.
    """CREATE PROCEDURE next_number() BEGIN
        SELECT count(*) + 1 INTO @n FROM notes;
        INSERT INTO notes (n) VALUES (@n);
    END""",
]
#: The table `conflicts` must survive a rollback, and GTIDs forbid such a table in a transaction.
SETTINGS = {"mariadb": {}, "mysql": {"gtid_mode": "OFF", "enforce_gtid_consistency": "OFF"}}
IDS = {"mariadb": "CREATE SEQUENCE notes_id_seq", "mysql": "CREATE TABLE notes_id_seq AS SELECT 1 AS next_val"}


class Connection:
    """A connection of PyMySQL with the methods of psycopg's that the tests use."""

    def __init__(self, port, database):
        login = {"user": "me", "password": "secret", "database": database, "ssl_disabled": True}
        self.driver = pymysql.connect(host="127.0.0.1", port=port, autocommit=True, **login)

    def execute(self, statement, arguments=None):
        cursor = self.driver.cursor()
        cursor.execute(statement, arguments)
        return cursor

    def close(self):
        self.driver.close()


class Service(Connection):
    """A connection at a gateway. It turns PostgreSQL's calls `begin`, `join` and `include` into those of MySQL."""

    is_finished = is_over = False

    def execute(self, statement, arguments=None):
        if statement == "SELECT pactum.join(%s)":
            super().execute("SELECT pactum.enter(%s)", [f"context={arguments[0]}"])
            statement, arguments = "SELECT pactum.finish('')", None
        statement = statement.replace("pactum.begin", "pactum.enter").replace("pactum.include", "pactum.finish")
        self.is_finished |= "pactum.finish" in statement
        return super().execute(statement, arguments)

    def commit(self):
        if not self.is_finished:
            self.execute("SELECT pactum.finish('')")
        self.execute("SELECT pactum.commit()")

    def rollback(self):
        self.execute("SELECT pactum.roll_back()")
        self.is_over = True

    def __enter__(self):
        return self

    def __exit__(self, error_type, *_):
        with self.driver:
            if not (error_type or self.is_over):
                self.commit()


class Balancer(Proxy):
    """The load balancer of PostgreSQL. It leads `followers`, which have one database each."""

    followers = {}

    def cut(self):
        for balancer in super(), *self.followers.values():
            balancer.cut()


class Follower(Proxy):
    def __init__(self, stage, database):
        self.stage, self.database = stage, database
        super().__init__()

    def __getattribute__(self, name):
        if name == "targets":
            return [self.stage.mysql_ports_at[port][self.database] for port in self.stage.balancer.targets]
        return self.stage.balancer.before_request if name == "before_request" else super().__getattribute__(name)


class MysqlStage(Stage):
    balancer_class = Balancer

    def __init__(self, on_disk, kind, databases, **settings):
        self.mysql = Mysql(kind, *databases, on_disk=on_disk, with_tls=True, **SETTINGS[kind], **settings)
        self.in_mysql = databases
        #: For each port of PostgreSQL's protocol, the ports at which MySQL's databases are reached in the same way.
        self.mysql_ports_at = {}
        self.mysql_proxies = {name: self.new_proxy(name) for name in databases}
        for name in databases:
            direct = Connection(self.mysql.port, name)
            for statement in *TABLES, IDS[kind]:
                direct.execute(statement)
            direct.close()

        super().__init__(on_disk)
        self.connect_directly()
        self.balancer.followers = {name: Follower(self, name) for name in databases}
        self.mysql_ports_at[self.balancer.port] = {name: it.port for name, it in self.balancer.followers.items()}
        self.mysql_ports_at[self.server.port] = dict.fromkeys(databases, self.mysql.port)

    def connect_directly(self):
        for name in self.in_mysql:
            self.direct[name] = Connection(self.mysql.port, name)
            self.direct[name].execute("SET sql_mode = CONCAT(@@sql_mode, ',NO_AUTO_VALUE_ON_ZERO')")

    def restart_mysql(self):
        self.mysql.stop()
        self.mysql.start()
        self.connect_directly()
        for name in self.in_mysql:
            self.direct[name].execute("INSERT INTO conflicts VALUES (0)")
        for gateway in self.gateways.values():
            gateway.wait_ready()

    def new_proxy(self, database):
        def watch(_name, piece):
            if hook := self.proxy.before_request:
                piece = piece.replace(b"XA COMMIT", b"COMMIT PREPARED")
                hook(database, piece.replace(b"XA PREPARE", b"PREPARE TRANSACTION"))

        proxy = Proxy(self.mysql.port)
        proxy.before_request = watch
        return proxy

    def add_gateway(self, *options, server_port=0, mysql_tls=False, **more):
        ports = {name: free_port() for name in self.in_mysql}
        mode = "required" if mysql_tls else "disabled"
        for name, port in ports.items():
            url = self.mysql.url(name, None if server_port else self.mysql_proxies[name].port)
            options += (f"--database={name}={url}?listen={port}&ssl-mode={mode}",)
        options += () if mysql_tls else ("--unsafe-plaintext",)
        port = super().add_gateway(*options, server_port=server_port, **more)
        self.mysql_ports_at[port] = ports
        return port

    def driver_settings(self, port):
        settings = {f"MYSQL_PORT_{name}": str(at) for name, at in self.mysql_ports_at[port].items()}
        if self.mysql.kind == "mysql":
            # Without sequences, Hibernate draws ids outside of the transaction. So the pool must check its connections.
            settings["JAVA_TOOL_OPTIONS"] = "-Dcom.zaxxer.hikari.aliveBypassWindowMs=-1"
        # Most tests may use MySQL first. test_mysql.py has those for transactions that are not declared.
        return {"MYSQL": self.mysql.kind, "ALWAYS_GLOBAL": "true", **settings}

    def mysql_url(self, database, port):
        """Returns SQLAlchemy's URL for a database, by the way that leads to PostgreSQL at this port."""
        return self.mysql.url(database, self.mysql_ports_at[port][database]).replace("mysql:", "mysql+pymysql:")

    def reset_conflicts(self, database):
        if database in self.in_mysql:
            self.direct[database].execute("UPDATE conflicts SET n = 0")
        else:
            super().reset_conflicts(database)

    def connect(self, database):
        if database in self.in_mysql:
            return Service(self.mysql_ports_at[next(iter(self.gateways))][database], database)
        return super().connect(database)

    def take_rows(self):
        def has_no_locks(direct):
            with suppress(pymysql.OperationalError):
                direct.execute("SELECT 1 FROM notes FOR UPDATE NOWAIT")
                direct.execute("SELECT 1 FROM locks FOR UPDATE NOWAIT")
                return not direct.execute("XA RECOVER").fetchall()

        until("no transaction has a lock", lambda: all(has_no_locks(self.direct[name]) for name in self.in_mysql))
        rows = super().take_rows()
        # Until InnoDB has purged a deleted row, an insert of its number locks the gap beside it.
        for name in self.in_mysql:
            self.direct[name].execute("TRUNCATE notes")
        return rows

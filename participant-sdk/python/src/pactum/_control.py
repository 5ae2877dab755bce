"""A database's own connections, on which branches are ended. Those of a pool may all be waiting for such an end.

A connection can be useless without an error: a firewall has dropped it, or its server is no longer the primary. So one
that was idle is tested first, each is replaced soon, and after any failure all idle ones are closed.

A commit must not need a new connection, since other programs may have filled the server. So the last connection is
closed only after its successor is open. While the server gives no new connection, callers queue for the open ones.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache, partial
from typing import TYPE_CHECKING, Any, LiteralString, cast
from weakref import WeakKeyDictionary

import psycopg
from psycopg import sql
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from ._exchange import exchange, row_of
from ._limit import limited
from ._log import log
from ._statistics import Statistics
from ._survey import Primary, Survey, host_lists
from .errors import Refused

if TYPE_CHECKING:
    from ._session import Connection, Query, Row


#: A connection that was idle for at most this long is used without a test.
_TRUSTED = 1.0
#: After this time a connection is replaced, since its address may lead to another server now.
_LIFETIME = 15.0
#: After the server has refused a connection, the open ones are shared for this long.
_CONNECT_AGAIN = 1.0
#: How long a passed check for a pooler holds. A reload can change a pooler's mode.
_POOLER_TRUSTED = 60.0
#: How long to wait for the answer to a test, and to other statements. All of them can be repeated.
_TEST_WAIT, ANSWER_WAIT = 2.0, 5.0

#: Notices within half a minute that the server is gone.
_KEEPALIVE: dict[str, Any] = {
    "connect_timeout": 10,
    "keepalives_idle": 10,
    "keepalives_interval": 5,
    "keepalives_count": 3,
    "tcp_user_timeout": 30_000,
}

#: With several hosts, how long one that hangs delays the next. psycopg allows no less.
_HOST_WAIT = 2

#: Its last argument follows: whether it is for one transaction.
SYNCHRONOUS: LiteralString = (
    "set_config('synchronous_commit', "
    "CASE current_setting('synchronous_commit') WHEN 'remote_apply' THEN 'remote_apply' ELSE 'on' END, "
)

#: Which database a session leads to. A copy of a server has the same system identifier, but another time of its start.
PLACE: LiteralString = (
    "concat(encode(convert_to(current_database(), 'UTF8'), 'hex'), ' ', extract(epoch FROM pg_postmaster_start_time()))"
)

#: The server's system identifier and timeline.
HISTORY: LiteralString = (
    "(SELECT system_identifier::text FROM pg_control_system()), substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)"
)

_SERVER: LiteralString = "SELECT current_setting('server_version_num')::int, pg_is_in_recovery(), " + PLACE

#: The settings of the login must not cancel a wait, or hide its warning.
_SET_UP: LiteralString = (
    "SET statement_timeout = 0; SET lock_timeout = 0; SET idle_session_timeout = 0; "
    "SELECT set_config('transaction_timeout', '0', false) WHERE current_setting('server_version_num')::int >= 170000; "
    "SET client_min_messages = warning; SELECT " + SYNCHRONOUS + "false); SET ROLE {}"
)

# The functions that prove how a branch ended, if this role may not call them. Some are first needed after a failure.
_WITHHELD: LiteralString = """
SELECT string_agg(oid::regprocedure::text, ', ' ORDER BY proname), quote_ident(current_user) FROM pg_catalog.pg_proc
 WHERE proname IN ('pg_control_system', 'pg_current_wal_flush_lsn', 'pg_current_wal_insert_lsn', 'pg_current_wal_lsn',
                   'pg_logical_emit_message', 'pg_walfile_name', 'pg_xact_status', %s)
   AND pronamespace = 'pg_catalog'::regnamespace AND 'bytea'::regtype::oid <> ALL (proargtypes)
   AND NOT has_function_privilege(oid, 'EXECUTE')"""


class HookError(Exception):
    """A branch has not ended, or it is not known how. The coordinator asks again."""


class Warnings(list[str]):
    """Collects the server's warnings during a `with` block."""

    def __init__(self, connection: psycopg.BaseConnection[Any]) -> None:
        self._connection = connection

    def _hear(self, notice: psycopg.errors.Diagnostic) -> None:
        if notice.severity_nonlocalized == "WARNING":
            self.append(notice.message_primary or "a warning")

    def __enter__(self) -> list[str]:
        self._connection.add_notice_handler(self._hear)
        return self

    def __exit__(self, *_: object) -> None:
        self._connection.remove_notice_handler(self._hear)


def ask(
    connection: psycopg.Connection[Any], query: Query, values: Sequence[object] = (), wait: float = ANSWER_WAIT
) -> list[Row]:
    """Runs a statement with a time limit, and returns its rows."""
    with limited(connection, wait):
        cursor = connection.execute(query, values or None)
        return cursor.fetchall() if cursor.description else []


def refuse_withheld(connection: psycopg.Connection[Any], also: str = "") -> None:
    """Raises if the current role may not call a function that is needed. `also` names one more."""
    ((withheld, role),) = ask(connection, _WITHHELD, [also])
    if withheld:
        raise HookError(
            "its role may not call some functions: have the provider or a superuser run this in that "
            f"database: GRANT EXECUTE ON FUNCTION {withheld} TO {role}"
        )


@cache
def _warn_once(name: str) -> None:
    log.warning("database %s needs the primary, so its target_session_attrs is ignored", name)


def _for_several_hosts(name: str, given: dict[str, Any]) -> dict[str, Any]:
    """Only the primary is of use, so the hosts are not shuffled either."""
    wanted = given.get("target_session_attrs", "read-write")
    if wanted not in ("read-write", "primary", "any"):
        _warn_once(name)
    return (
        {"connect_timeout": _HOST_WAIT}
        | {key: value for key, value in given.items() if key != "load_balance_hosts"}
        | {"target_session_attrs": wanted if wanted == "read-write" else "primary"}
    )


def _parse(name: str, conninfo: str) -> dict[str, Any]:
    """The error has no part of the text, since it is not known which part is the password."""
    with contextlib.suppress(psycopg.Error, ValueError):
        given: dict[str, Any] = conninfo_to_dict(conninfo)
        # libpq takes the rest of a password with `@` or `/` for one of these, and names them in its errors.
        if not (
            ("://" in conninfo and "@" in given.get("host", "").removeprefix("@").replace(",@", ""))
            or given.get("port", "").strip("0123456789, ")
            or ("://" in conninfo and "@" in given.get("dbname", "") and "user" not in given)
        ):
            # The service's own settings come first.
            return _KEEPALIVE | (_for_several_hosts(name, given) if host_lists(given) else given)
    raise Refused(
        f"database {name} needs a URL like postgresql://user:password@host/database, with nothing before it and no "
        "driver in the scheme. In a password, write %25 for %, %40 for @, %2F for / and %20 for a space. In the "
        "value of a parameter, write %3D for =, as in options=-cpactum.durable_storage%3Don"
    )


def _connect(parameters: dict[str, Any]) -> psycopg.Connection[Any]:
    return psycopg.connect(
        make_conninfo(**parameters), autocommit=True, fallback_application_name="pactum", prepare_threshold=None
    )


def _hosts_of(parameters: dict[str, Any]) -> str:
    """Each host that is given as `host:port`, separated by commas."""
    hosts = (parameters.get("host") or parameters.get("hostaddr") or "").split(",")
    ports = (parameters.get("port") or os.environ.get("PGPORT", "")).split(",")
    return ",".join(f"{host}:{port or 5432}" for host, port in zip(hosts, itertools.cycle(ports)) if host)


def _shares_sessions(connect: Callable[[], psycopg.Connection[Any]]) -> bool:
    """Whether a pooler gives a session to another client after each transaction. Under load this can miss one."""

    def process(connection: psycopg.Connection[Any]) -> list[Row]:
        return ask(connection, "SELECT pg_backend_pid()", wait=_TEST_WAIT)

    with contextlib.closing(connect()) as one:
        first = process(one)
        try:
            with contextlib.closing(connect()) as other:
                # Without a transaction first, since a pooler in statement mode refuses them.
                if process(other) == first:
                    return True
                for _ in range(3):
                    ask(other, "BEGIN", wait=_TEST_WAIT)
                    shares = process(other) == first or process(one) != first
                    ask(other, "ROLLBACK", wait=_TEST_WAIT)
                    # PgBouncer hands out the session that was used last, which is now the other connection's.
                    if shares or process(one) != first:
                        return True
        except psycopg.errors.ConnectionTimeout:
            raise  # A slow login says nothing about a pooler.
        except psycopg.Error as error:
            # A pooler in session mode may let the second connection wait. The first one still has its session then.
            log.debug("the check for a pooler has no second session: %s", error)
            return process(one) != first
    return False


@dataclass(eq=False)
class _Idle:
    connection: psycopg.Connection[Any]
    made: float
    used: float = 0.0

    def is_old(self) -> bool:
        return time.monotonic() - self.made >= _LIFETIME


class OwnConnections:
    """The methods block."""

    def __init__(self, name: str, conninfo: str | Callable[[], str], role: sql.Composable) -> None:
        self._name, self._role = name, role
        self._given = conninfo if callable(conninfo) else _parse(name, conninfo)
        #: Notified when a connection is no longer in use.
        self._lock = threading.Condition()
        self._idle: list[_Idle] = []
        #: How many callers have a connection.
        self._in_use = 0
        #: Until then callers share the open connections, since the server has refused a new one.
        self._shares_until = 0.0
        #: Whether connections are kept for later.
        self.keeps = False
        #: The `PLACE` of the newest connection.
        self.place = ""
        #: The `PLACE` of each.
        self.places: WeakKeyDictionary[psycopg.Connection[Any], str] = WeakKeyDictionary()
        #: For the own address and that of the pool, when the next check for a pooler is due.
        self._check_due: dict[str, float] = {}
        #: The password of the pool's connections for each login, if it is not that of `conninfo`.
        self._passwords: dict[str, str] = {}
        #: The host that worked last.
        self._host: dict[str, str] = {}
        #: Where the database runs, for operators. It is empty until the first try to connect.
        self.hosts = ""
        self.survey = Survey(name, _connect, self._look)
        self.statistics = Statistics(name)

    def _look(self, connection: psycopg.Connection[Any]) -> Primary | None:
        """`None` for a standby. It leaves the session unchanged, since a pooler may share that."""
        _, is_standby, place = row_of(exchange(connection, _SERVER, ANSWER_WAIT)[0])
        if is_standby == "t":
            return None
        query = f"SET LOCAL ROLE {self._role.as_string()}; SELECT {HISTORY}"
        try:
            system, timeline = row_of(exchange(connection, query, ANSWER_WAIT)[-1])
        except psycopg.Error as error:
            if isinstance(error, psycopg.errors.InsufficientPrivilege) or "wal_level" in str(error):
                return None  # The check of the database refuses these, and names the cure.
            raise
        return Primary(place, system, int(timeline, 16))

    def _parameters(self) -> dict[str, Any]:
        return _parse(self._name, self._given()) if callable(self._given) else self._given

    def _in_order(self, parameters: dict[str, Any]) -> dict[str, Any]:
        """Begins with the host that worked last, since one before it may hang. Leaves out former primaries."""
        parameters = self.survey.without_former(parameters)
        lists, last = host_lists(parameters), self._host
        for index, host in enumerate(zip(*lists.values(), strict=False)):
            if host == tuple(map(last.get, lists)):
                return parameters | {key: ",".join(each[index:] + each[:index]) for key, each in lists.items()}
        return parameters

    def note_host(self, connection: Connection) -> None:
        """Remembers the host of a new connection that was made with `conninfo`. This method does not block."""
        self._host = {
            option.keyword.decode(): (option.val or b"").decode()
            for option in connection.pgconn.info
            if option.keyword in (b"host", b"hostaddr", b"port")
        }

    def _connect(self, parameters: dict[str, Any]) -> psycopg.Connection[Any]:
        self.survey.watch(parameters)
        given = _hosts_of(parameters)
        self.hosts = given or self.hosts

        connection = _connect(self._in_order(parameters))
        self.hosts = given or f"{connection.info.host}:{connection.info.port}"
        self.note_host(connection)
        return connection

    def conninfo(self) -> str:
        """The connection string, as it is now."""
        return make_conninfo(**self._in_order(self._parameters()))

    def is_down(self) -> bool:
        """Whether the last known primary accepts no connections. A server that only refuses the login is up."""
        answer = psycopg.pq.PGconn.ping(make_conninfo(self.conninfo(), **self._host).encode())
        return answer in (psycopg.pq.Ping.NO_RESPONSE, psycopg.pq.Ping.REJECT)

    def ping(self) -> bool:
        """Whether an idle connection answers. It runs no statement, and opens no connection."""
        with self._lock:
            if not self._idle:
                return False
            idle = self._idle.pop(0)
            self._in_use += 1

        try:
            exchange(idle.connection, "", ANSWER_WAIT)
        except psycopg.Error:
            self._discard(idle)
            return False
        self._give_back(idle)
        return True

    def _needs_check(self, which: str) -> bool:
        return time.monotonic() >= self._check_due.get(which, 0.0)

    def _trust(self, which: str) -> None:
        self._check_due[which] = time.monotonic() + _POOLER_TRUSTED

    def _refuse_pooler(self, which: str, connect: Callable[[], psycopg.Connection[Any]]) -> None:
        if which in self._check_due:
            self._trust(which)  # Other callers go on while a check is repeated.

        try:
            if _shares_sessions(connect):
                raise Refused(
                    f"database {self._name} cannot take part: two connections of its {which} share one session of "
                    "the server. A pooler must run in session mode (PgBouncer: pool_mode = session), or connect to "
                    "the server"
                )
        except BaseException:
            self._check_due.pop(which, None)
            raise
        self._trust(which)

    def note_pool(self, connection: Connection) -> dict[str, Any] | None:
        """Looks at a connection of the service's pool, which has an address and a password of its own.

        Returns what to pass to `check_pool`, if that is still needed. This method does not block.
        """
        info = connection.info
        if not callable(self._given) and (password := info.password) != self._given.get("password", ""):
            self._passwords[info.user] = password
        return _KEEPALIVE | info.get_parameters() | {"password": info.password} if self._needs_check("pool") else None

    def check_pool(self, parameters: dict[str, Any]) -> None:
        """Raises if the connections of the service's pool share sessions."""
        try:
            self._refuse_pooler("pool", partial(_connect, parameters))
        except psycopg.errors.ConnectionTimeout as error:
            raise Refused(f"the pool of database {self._name} could not be checked for a pooler: {error}") from error
        except psycopg.Error as error:
            # The server is full, or the pool has all sessions of a pooler. That must not stop a commit.
            log.debug("could not find out whether a pooler shares sessions: %s", error)
            self._trust("pool")

    def _open(self) -> _Idle:
        parameters = self._parameters()
        if self._needs_check("address"):
            # Before anything is set, because that would reach other clients.
            self._refuse_pooler("address", partial(self._connect, parameters))
        try:
            connection = self._connect(parameters)
        except psycopg.OperationalError as error:
            # The password may have changed. If the pool has the new one, it goes on preparing branches.
            password = self._passwords.get(cast(str, parameters.get("user")))
            if not password or isinstance(error, psycopg.errors.ConnectionTimeout):
                raise
            connection = self._connect(parameters | {"password": password})
        try:
            try:
                (row,) = ask(connection, _SERVER)
            except psycopg.errors.InsufficientPrivilege:
                refuse_withheld(connection, also="pg_postmaster_start_time")
                raise
            if row[0] < 140_000:
                raise HookError(f"PostgreSQL {row[0] // 10_000} is too old: 14 or newer is needed")
            if row[1]:
                raise HookError("this server is a standby: connect to the primary")
            if host_lists(parameters):
                self.survey.note(self._look(connection))
            self.survey.refuse_former(row[2])
            self.statistics.spare(connection, ANSWER_WAIT)
            ask(connection, sql.SQL(_SET_UP).format(self._role))
        except BaseException:
            connection.close()
            raise
        self.place = self.places[connection] = row[2]
        return _Idle(connection, time.monotonic())

    def _works(self, idle: _Idle) -> bool:
        with contextlib.suppress(psycopg.Error, Refused):
            self.survey.refuse_former(self.places[idle.connection])
            is_recent = time.monotonic() - idle.used < _TRUSTED
            return is_recent or ask(idle.connection, "SELECT pg_is_in_recovery()", wait=_TEST_WAIT) == [(False,)]
        return False

    def _reuse(self, *, shares: bool, leave: int = 0) -> _Idle | None:
        """An idle connection that works. With `shares`, it waits for one that is in use, and accepts an old one."""
        with self._lock:
            if shares:
                self._lock.wait_for(lambda: self._idle or not self._in_use, ANSWER_WAIT)
            if len(self._idle) <= leave or (self._idle[-1].is_old() and not shares):
                return None
            idle = self._idle.pop()
            self._in_use += 1

        if self._works(idle):
            return idle
        self._discard(idle)
        return None

    def _take(self, *, new: bool, for_long: bool) -> _Idle:
        shares = not for_long and time.monotonic() < self._shares_until
        if not new and (idle := self._reuse(shares=shares, leave=1 if for_long else 0)):
            return idle

        try:
            idle = self._open()
        except psycopg.OperationalError:
            if for_long or not (idle := self._reuse(shares=True)):
                raise
            self._shares_until = time.monotonic() + _CONNECT_AGAIN
            return idle

        with self._lock:
            self._in_use += 1
        return idle

    def _discard(self, failed: _Idle) -> None:
        failed.connection.close()
        self.close_idle()
        with self._lock:
            self._in_use -= 1
            self._lock.notify_all()

    def _give_back(self, idle: _Idle) -> None:
        """Keeps the young connections, or else this one."""
        with self._lock:
            every = [*self._idle, idle]
            self._idle = ([one for one in every if not one.is_old()] or [idle]) if self.keeps else []
            closing = [one for one in every if one not in self._idle]
            self._in_use -= 1
            self._lock.notify_all()

        for one in closing:
            one.connection.close()

    @contextlib.contextmanager
    def use(self, *, new: bool = False, for_long: bool = False) -> Iterator[psycopg.Connection[Any]]:
        """A connection to the primary, in autocommit mode.

        `new` prefers a new connection. A caller that holds it `for_long` never gets the last one, which commits need.
        """
        idle = self._take(new=new, for_long=for_long)
        try:
            yield idle.connection
        except BaseException:
            self._discard(idle)
            raise
        idle.used = time.monotonic()
        self._give_back(idle)

    def log_in(self) -> psycopg.Connection[Any]:
        """A new connection, which the caller must close."""
        return self._open().connection

    def close_idle(self) -> None:
        """Closes the idle connections."""
        with self._lock:
            closing, self._idle = self._idle, []
        for idle in closing:
            idle.connection.close()

    def forget(self) -> None:
        """Leaves the connections to the parent process, after a fork."""
        self._idle, self._in_use, self._lock = [], 0, threading.Condition()
        self.survey.forget()

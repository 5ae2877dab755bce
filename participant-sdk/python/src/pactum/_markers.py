"""Commits a transaction with a single branch in one phase. A marker row in its database is the decision.

The branch inserts *committed* just before its COMMIT. Whoever needs the outcome inserts *aborted* under the same key,
which waits for a running commit and makes a later one fail. A plain query would miss a commit that is under way.

Both inserts lock the floor, so that raising it waits for them. That lock is also a write, so the COMMIT of a
transaction that has only read a marker still waits for the standby. docs/protocol.md has the rules.
"""

from __future__ import annotations

import time
from importlib.resources import files
from typing import TYPE_CHECKING, Any

import psycopg

from ._control import ANSWER_WAIT, HookError, OwnConnections, Warnings, ask
from ._exchange import Results, exchange, literal, row_of
from ._log import log
from ._session import Session
from .errors import PactumError, Refused
from .v1.participants_pb2 import RegisterAnswer
from .v1.types_pb2 import AbortReason

if TYPE_CHECKING:
    from typing_extensions import LiteralString

TABLES = """\
CREATE TABLE IF NOT EXISTS pactum_participant.marker (
    gid         uuid    NOT NULL,
    incarnation uuid    NOT NULL,
    branch      text    NOT NULL CHECK (branch ~ '^[0-9a-f]{16}$'),
    -- Whether the branch committed; false was written by whoever asked before it could.
    committed   boolean NOT NULL,
    PRIMARY KEY (gid, incarnation, branch)
);

-- One row: nothing is written at or under the floor, and nothing can be known there.
CREATE TABLE IF NOT EXISTS pactum_participant.marker_floor (
    one   boolean PRIMARY KEY DEFAULT true CHECK (one),
    floor uuid    NOT NULL
);

INSERT INTO pactum_participant.marker_floor (floor)
VALUES ('00000000-0000-0000-0000-000000000000')
ON CONFLICT DO NOTHING;"""

#: All installations take this lock, also those of the Rust SDK. Concurrent ones could fail on a key of the catalogue.
_INSTALL_LOCK = 0x7061_6374_756D_0001
#: The SQLSTATE with which publications.sql refuses tables that would stop logical replication.
_PUBLISHED = "55PUB"
#: How long to wait for a running commit. Raising the floor waits less, since new commits may queue behind it.
_LOCK_WAIT, _RAISE_WAIT = "2s", "1s"
_DELETE_BATCH = 1000

# The number of tables, and the roles that lack a right. It asks the catalogue, since naming a table could fail.
_RIGHTS: LiteralString = """
SELECT count(DISTINCT c.oid), string_agg(DISTINCT quote_ident(r.rolname), ', ') FILTER (WHERE NOT (
           has_schema_privilege(r.oid, n.oid, 'USAGE') AND has_table_privilege(r.oid, c.oid, 'SELECT')
           AND has_table_privilege(r.oid, c.oid, CASE c.relname WHEN 'marker' THEN 'INSERT' ELSE 'UPDATE' END)))
  FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace, pg_catalog.pg_roles r
 WHERE n.nspname = 'pactum_participant' AND c.relname IN ('marker', 'marker_floor')
   AND (r.rolname = current_user OR %s AND r.rolcanlogin AND pg_has_role(session_user, r.oid, 'MEMBER'))"""

_IS_READ_ONLY = "SHOW transaction_read_only"

# A write to a foreign table assigns no xid.
_HAS_WRITTEN = """
SELECT pg_current_xact_id_if_assigned() IS NOT NULL OR EXISTS (
       SELECT FROM pg_catalog.pg_foreign_table JOIN pg_catalog.pg_locks ON relation = ftrelid
        WHERE pid = pg_backend_pid() AND mode <> 'AccessShareLock')"""

_ABOVE_FLOOR = "EXISTS (SELECT FROM pactum_participant.marker_floor WHERE floor < {gid} FOR SHARE)"
_INSERT = "INSERT INTO pactum_participant.marker (gid, incarnation, branch, committed) SELECT {key}"
_READ = "SELECT (SELECT committed FROM pactum_participant.marker WHERE (gid, incarnation, branch) = ({key}))"

#: It fails at or below the floor, and if there is a marker. The error ends the message before its COMMIT.
_MARK = f"SELECT 1 / {_ABOVE_FLOOR}::int; {_INSERT}, true"

#: The second statement has a newer snapshot, and so sees a commit for which the first one has waited.
_SETTLE = (
    f"{_INSERT}, {{committed}} WHERE {_ABOVE_FLOOR} ON CONFLICT DO NOTHING; "
    f"{_READ}, (SELECT floor >= {{gid}} FROM pactum_participant.marker_floor)"
)

_DELETE = f"""
DELETE FROM pactum_participant.marker WHERE ctid = ANY (ARRAY(
       SELECT ctid FROM pactum_participant.marker WHERE gid <= (SELECT floor FROM pactum_participant.marker_floor)
        ORDER BY gid LIMIT {_DELETE_BATCH}))"""


def install_sql() -> str:
    """One statement that creates the tables, unless that would stop a subscriber of logical replication."""
    guard = files("pactum").joinpath("publications.sql").read_text(encoding="utf-8")
    return guard.replace("{schema}", "pactum_participant").replace("{code}", _PUBLISHED).replace("{statements}", TABLES)


def _about(name: str, statements: str, **more: object) -> str:
    """Puts the key of a branch's marker into statements."""
    incarnation, gid, branch = map(literal, name.split(":")[2:])
    return statements.format(gid=f"{gid}::uuid", key=f"{gid}::uuid, {incarnation}::uuid, {branch}", **more)


class Markers:
    """The marker tables of one database. The methods block."""

    def __init__(self, database: str, own: OwnConnections, role: str, *, is_wanted: bool) -> None:
        self._database, self._own, self._role = database, own, role
        self._is_wanted = is_wanted
        #: Whether branches may commit in one phase; `None` until the first look. It then stays as it is while the
        #: process is connected, because a coordinator refuses a branch that differs from its registration.
        self.are_usable: bool | None = None

    def look(self, connection: psycopg.Connection[Any], *, for_any_login: bool) -> None:
        """Sets `are_usable`. With `for_any_login`, each login whose branches we would accept needs the rights."""
        if self.are_usable is not None or not self._is_wanted:
            return

        ((tables, lacking),) = ask(connection, _RIGHTS, [for_any_login])
        if tables < 2:
            log.warning("database %s commits in two phases until you call install_markers()", self._database)
        elif lacking:
            log.warning(
                "database %s commits single branches in two phases, because %s may not use the marker tables: grant "
                "USAGE on the schema pactum_participant, SELECT and INSERT on marker, and SELECT and UPDATE on "
                "marker_floor, or pass a role with these rights as role=",
                *(self._database, lacking),
            )

        may_use = tables == 2 and not lacking
        self.are_usable = may_use and bool(ask(connection, "SELECT 1 FROM pactum_participant.marker_floor"))

    def ensure_still_usable(self, connection: psycopg.Connection[Any]) -> None:
        """Raises if branches commit in one phase, and the tables or the rights to them have gone since the look."""
        if self.are_usable and ask(connection, _RIGHTS, [False]) != [(2, None)]:
            raise HookError(
                "the marker tables are gone or may no longer be used, so transactions with one branch fail: restore "
                "them and their rights, or restart the service"
            )

    def commit(self, name: str, session: Session, checks: str, wait: float) -> None:
        """Runs `checks`, and commits the work with its marker, durably. An exception says nothing about the outcome."""
        is_read_only = row_of(session.run(checks + _IS_READ_ONLY, wait)[-1]) == ["on"]
        if is_read_only and row_of(session.run(_HAS_WRITTEN, wait)[0]) == ["t"]:
            raise HookError(
                "it became read-only after a write, and so cannot insert its marker: set transaction_read_only only "
                "inside `with connection.transaction()`"
            )

        # The checks come again, since the service could have used the connection between the two messages.
        as_login = f"SET LOCAL SESSION AUTHORIZATION DEFAULT; SET LOCAL ROLE {self._role}; "
        mark = "" if is_read_only else f"{as_login}{_about(name, _MARK)}; "
        with Warnings(session.connection) as warnings:
            after = session.run(f"{checks}{mark}COMMIT; SELECT {session.leaving()}", wait)[-1]
        session.left(*row_of(after))
        _refuse_warned(warnings)

        if is_read_only and self._propose(name, committed=True)[0] != "t":
            raise HookError("its outcome was requested before its commit")

    def settle(self, name: str, reason: AbortReason) -> RegisterAnswer:
        """Returns the durable outcome. A branch that has not committed is aborted, for this reason."""
        try:
            committed, is_too_old = self._propose(name, committed=False)
        except (psycopg.Error, HookError, PactumError) as error:
            if not isinstance(error, psycopg.errors.LockNotAvailable):
                log.warning("the marker of %s could not be read: %s", name, error)
            return RegisterAnswer(unknown=True)

        if committed:
            return RegisterAnswer(committed=True) if committed == "t" else RegisterAnswer(aborted=reason)
        return RegisterAnswer(forgotten=True) if is_too_old == "t" else RegisterAnswer(unknown=True)

    def _propose(self, name: str, *, committed: bool) -> list[str]:
        """Writes a marker unless there is one. Returns the one that stands, and whether the gid is too old for one."""
        return row_of(self._durably(_about(name, _SETTLE, committed=committed))[-1])

    def read(self, name: str) -> bool | None:
        """Reads a marker for an operator. That there is none proves nothing."""
        with self._own.use() as connection:
            (committed,) = row_of(exchange(connection, _about(name, _READ), ANSWER_WAIT)[0])
        return committed == "t" if committed else None

    def install(self) -> None:
        """Creates the tables that are missing."""
        try:
            self._durably(f"SELECT pg_advisory_xact_lock({_INSTALL_LOCK}); {install_sql()}", lock_wait="0")
        except (psycopg.Error, HookError) as error:
            raise Refused(f"the marker tables of {self._database} could not be created: {error}") from error

    def forget_older_than(self, seconds: float) -> int:
        """Raises the floor, and only then deletes. A missing marker above the floor would look like an abort."""
        if not seconds >= 0:
            raise Refused("the age of the markers to delete must not be negative")
        floor = f"'{int(max(0, time.time() - seconds) * 1000):012x}70008000000000000000'"

        try:
            # It writes even if the floor stays, so that its COMMIT waits until the standby has that floor.
            self._durably(f"UPDATE pactum_participant.marker_floor SET floor = greatest(floor, {floor})", _RAISE_WAIT)
            deleted = 0
            while batch := self._durably(_DELETE)[-1].command_tuples:
                deleted += batch
        except (psycopg.Error, HookError) as error:
            raise Refused(f"the old markers of {self._database} could not all be deleted: {error}") from error
        return deleted

    def _durably(self, statements: str, lock_wait: str = _LOCK_WAIT) -> Results:
        """Runs a transaction on one of our own connections, which all have `synchronous_commit`."""
        begin = f"BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; SET LOCAL lock_timeout = '{lock_wait}'; "
        with self._own.use() as connection, Warnings(connection) as warnings:
            try:
                # It is one message, so that a process that hangs cannot keep the locks.
                results = exchange(connection, f"{begin}{statements}; COMMIT", ANSWER_WAIT)
            except psycopg.errors.LockNotAvailable:
                # An exception would close all our connections, and a full server gives no new one.
                exchange(connection, "ROLLBACK", ANSWER_WAIT)
                results = []

        if not results:
            raise psycopg.errors.LockNotAvailable("another transaction is using the marker tables")
        _refuse_warned(warnings)
        return results[:-1]


def _refuse_warned(warnings: list[str]) -> None:
    """A COMMIT whose wait for the standby is cancelled succeeds with a warning."""
    if warnings:
        raise HookError(f"the commit may not have reached the synchronous standby: {warnings[0]}")

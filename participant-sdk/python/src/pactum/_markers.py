"""Commits a transaction with a single branch in one phase. A marker row in its database is the decision.

The branch inserts the marker *committed* just before its COMMIT. To learn the outcome, another session tries to insert
*aborted* under the same key. That insert waits for a running commit, and makes a later commit fail. A plain query would
miss a commit that is under way.

The *floor* is the gid up to which markers may have been deleted. Both inserts lock the floor's row, so that raising the
floor waits for them. Taking that lock counts as a write, so even a transaction that only finds an existing marker waits
for the synchronous standby at its COMMIT. docs/reference/protocol.md has the rules.
"""

import time
from importlib.resources import files
from typing import Any, LiteralString

import psycopg

from ._control import ANSWER_WAIT, HookError, OwnConnections, Warnings, ask
from ._ending import as_role
from ._exchange import Results, exchange, literal, row_of
from ._log import log
from ._session import Session
from .errors import PactumError, Refused
from .v1.participants_pb2 import RegisterAnswer
from .v1.types_pb2 import AbortReason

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

#: The advisory lock that this SDK and the Rust SDK take before they create the marker tables. Without it, concurrent
#: installations could fail on a unique index of the system catalogue.
_INSTALL_LOCK = 0x7061_6374_756D_0001
#: The SQLSTATE with which publications.sql refuses tables that would stop logical replication.
_PUBLISHED = "55PUB"
#: The lock timeouts for waiting for a running commit, and for raising the floor. The second is shorter, because new
#: commits may queue behind the statement that raises the floor.
_LOCK_WAIT, _RAISE_WAIT = "2s", "1s"
_DELETE_BATCH = 1000

# Returns how many of the two marker tables exist, and the roles that lack a privilege on them. The query reads the
# catalogue, because naming a missing or forbidden table would be an error.
_RIGHTS: LiteralString = """
SELECT count(DISTINCT c.oid), string_agg(DISTINCT quote_ident(r.rolname), ', ') FILTER (WHERE NOT (
           has_schema_privilege(r.oid, n.oid, 'USAGE') AND has_table_privilege(r.oid, c.oid, 'SELECT')
           AND has_table_privilege(r.oid, c.oid, CASE c.relname WHEN 'marker' THEN 'INSERT' ELSE 'UPDATE' END)))
  FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace, pg_catalog.pg_roles r
 WHERE n.nspname = 'pactum_participant' AND c.relname IN ('marker', 'marker_floor')
   AND (r.rolname = current_user OR %s AND r.rolcanlogin AND pg_has_role(session_user, r.oid, 'MEMBER'))"""

_IS_READ_ONLY = "SHOW transaction_read_only"

# Whether the transaction has written. Locks are checked too, because a write to a foreign table assigns no xid.
_HAS_WRITTEN = """
SELECT pg_current_xact_id_if_assigned() IS NOT NULL OR EXISTS (
       SELECT FROM pg_catalog.pg_foreign_table JOIN pg_catalog.pg_locks ON relation = ftrelid
        WHERE pid = pg_backend_pid() AND mode <> 'AccessShareLock')"""

_ABOVE_FLOOR = "EXISTS (SELECT FROM pactum_participant.marker_floor WHERE floor < {gid} FOR SHARE)"
_INSERT = "INSERT INTO pactum_participant.marker (gid, incarnation, branch, committed) SELECT {key}"
_READ = "SELECT (SELECT committed FROM pactum_participant.marker WHERE (gid, incarnation, branch) = ({key}))"

#: Inserts the marker *committed*. This fails if the gid is at or below the floor, or if a marker exists already. The
#: error makes the server skip the COMMIT that follows in the same message.
_MARK = f"SELECT 1 / {_ABOVE_FLOOR}::int; {_INSERT}, true"

#: Inserts a marker unless one exists, and then reads it. The read is a second statement so that it gets a newer
#: snapshot, which includes a commit that the insert had to wait for.
_SETTLE = (
    f"{_INSERT}, {{committed}} WHERE {_ABOVE_FLOOR} ON CONFLICT DO NOTHING; "
    f"{_READ}, (SELECT floor >= {{gid}} FROM pactum_participant.marker_floor)"
)

_DELETE = f"""
DELETE FROM pactum_participant.marker WHERE ctid = ANY (ARRAY(
       SELECT ctid FROM pactum_participant.marker WHERE gid <= (SELECT floor FROM pactum_participant.marker_floor)
        ORDER BY gid LIMIT {_DELETE_BATCH}))"""


def install_sql() -> str:
    """Returns one statement that creates the tables. It fails if they would stop a logical replication subscriber."""
    guard = files("pactum").joinpath("publications.sql").read_text(encoding="utf-8")
    return guard.replace("{schema}", "pactum_participant").replace("{code}", _PUBLISHED).replace("{statements}", TABLES)


def _about(name: str, statements: str, **more: object) -> str:
    """Fills the placeholders in `statements` with the marker's key for the branch `name`."""
    incarnation, gid, branch = map(literal, name.split(":")[2:])
    return statements.format(gid=f"{gid}::uuid", key=f"{gid}::uuid, {incarnation}::uuid, {branch}", **more)


class Markers:
    """The marker tables of one database. All methods block the calling thread."""

    def __init__(self, database: str, own: OwnConnections, role: str, *, is_wanted: bool) -> None:
        self._database, self._own, self._role = database, own, role
        self._is_wanted = is_wanted
        #: Whether branches may commit in one phase. It is `None` until `look` has run, and then does not change while
        #: the process is connected, because the process reports this value when it registers, and a coordinator refuses
        #: a branch that contradicts it.
        self.are_usable: bool | None = None

    def look(self, connection: psycopg.Connection[Any], *, for_any_login: bool) -> None:
        """Checks the marker tables and the privileges on them, and sets `are_usable`.

        With `for_any_login`, the privileges are also required of every role that can log in, and of which the SDK's own
        login is a member.
        """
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
        """Raises if branches commit in one phase, but the tables or our privileges on them have been removed."""
        if self.are_usable and ask(connection, _RIGHTS, [False]) != [(2, None)]:
            raise HookError(
                "the marker tables are gone or may no longer be used, so transactions with one branch fail: restore "
                "them and their rights, or restart the service"
            )

    def commit(self, name: str, session: Session, checks: str, wait: float) -> None:
        """Runs the SQL `checks`, and durably commits the work together with its marker.

        If this raises, the work may or may not have committed.
        """
        is_read_only = row_of(session.run(checks + _IS_READ_ONLY, wait)[-1]) == ["on"]
        if is_read_only and row_of(session.run(_HAS_WRITTEN, wait)[0]) == ["t"]:
            raise HookError(
                "it became read-only after a write, and so cannot insert its marker: set transaction_read_only only "
                "inside `with connection.transaction()`"
            )

        # The second message repeats the SQL `checks`, because the service could have used the connection since the
        # first.
        mark = "" if is_read_only else as_role(self._role, _about(name, _MARK))
        with Warnings(session.connection) as warnings:
            session.run(f"{checks}{mark}COMMIT; SELECT {session.unmark()}", wait)
        session.has_ended = True
        _refuse_warned(warnings)

        if is_read_only and self._propose(name, committed=True)[0] != "t":
            raise HookError("its outcome was requested before its commit")

    def settle(self, name: str, reason: AbortReason) -> RegisterAnswer:
        """Returns the branch's durable outcome. If the branch has not committed, this aborts it with `reason`."""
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
        """Writes a marker unless one exists.

        Returns the stored marker, and whether the gid is at or below the floor.
        """
        return row_of(self._durably(_about(name, _SETTLE, committed=committed))[-1])

    def read(self, name: str) -> bool | None:
        """Reads a marker for an operator. A missing marker proves nothing, since the commit may be under way."""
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
        """Deletes old markers, and returns how many.

        The floor is raised first, because a missing marker above the floor would be taken for an abort.
        """
        if not seconds >= 0:
            raise Refused("the age of the markers to delete must not be negative")
        floor = f"'{int(max(0, time.time() - seconds) * 1000):012x}70008000000000000000'"

        try:
            # Update the row even if the floor does not change, so that the COMMIT waits until the standby has this
            # floor.
            self._durably(f"UPDATE pactum_participant.marker_floor SET floor = greatest(floor, {floor})", _RAISE_WAIT)
            deleted = 0
            while batch := self._durably(_DELETE)[-1].command_tuples:
                deleted += batch
        except (psycopg.Error, HookError) as error:
            raise Refused(f"the old markers of {self._database} could not all be deleted: {error}") from error
        return deleted

    def _durably(self, statements: str, lock_wait: str = _LOCK_WAIT) -> Results:
        """Runs a transaction on one of the SDK's own connections, which all have `synchronous_commit` on."""
        begin = f"BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; SET LOCAL lock_timeout = '{lock_wait}'; "
        with self._own.use() as connection, Warnings(connection) as warnings:
            try:
                # Send the whole transaction as one message, so that this process cannot keep the locks if it hangs.
                results = exchange(connection, f"{begin}{statements}; COMMIT", ANSWER_WAIT)
            except psycopg.errors.LockNotAvailable:
                # Raise only after leaving the `with`. An exception inside it would close all our connections, and a
                # server at its connection limit would not give us new ones.
                exchange(connection, "ROLLBACK", ANSWER_WAIT)
                results = []

        if not results:
            raise psycopg.errors.LockNotAvailable("another transaction is using the marker tables")
        _refuse_warned(warnings)
        return results[:-1]


def _refuse_warned(warnings: list[str]) -> None:
    """Raises if a COMMIT gave a warning. If its wait for the standby is cancelled, COMMIT warns but succeeds."""
    if warnings:
        raise HookError(f"the commit may not have reached the synchronous standby: {warnings[0]}")

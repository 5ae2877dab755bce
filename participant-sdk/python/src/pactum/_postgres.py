"""A PostgreSQL database as a participant: prepares branches, ends them, and finds out how they ended.

docs/reference/protocol.md explains the rules. Branches have the same names and evidence as those of the Rust SDK, so
that services in both languages can share a database and finish each other's branches.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, LiteralString, NamedTuple

import psycopg
from psycopg import sql

from . import _spelling as spelling
from ._availability import Availability
from ._branch import BranchWork
from ._channel import short
from ._context import Context, current, required
from ._control import ANSWER_WAIT, HISTORY, SYNCHRONOUS, HookError, OwnConnections, Warnings, ask, refuse_withheld
from ._ending import NOT_THE_BRANCH, last_checks, role_for_prepare
from ._exchange import exchange, literal, row_of
from ._failure import Failure
from ._held import Held
from ._log import log
from ._lost import COMMITS_MAX, Commits
from ._markers import Markers, install_sql
from ._session import AsyncPool, Pool, Session, milliseconds
from .errors import Refused
from .v1.participants_pb2 import Registration
from .v1.types_pb2 import (
    BRANCH_OUTCOME_ABORTED,
    BRANCH_OUTCOME_COMMITTED,
    BRANCH_OUTCOME_HEURISTIC_ABORTED,
    BRANCH_OUTCOME_HEURISTIC_COMMITTED,
    BRANCH_OUTCOME_HEURISTIC_HAZARD,
    BranchOutcome,
    Evidence,
    TransactionId,
)

if TYPE_CHECKING:
    from ._participant import Participant


#: The name of a resource.
NAME = re.compile(r"[a-z0-9][a-z0-9._-]{0,63}", re.ASCII)

#: The server's history, and a position in its write-ahead log. `insert` is never behind `flush`.
FLUSHED: LiteralString = HISTORY + ", pg_current_wal_flush_lsn()::text"
_INSERTED: LiteralString = HISTORY + ", pg_current_wal_insert_lsn()::text"

#: After a crash, the replayed position is that of the recovery, and nothing was received.
_STREAMED: LiteralString = "SELECT pg_last_wal_replay_lsn() - '0/0' >= %s AND pg_last_wal_receive_lsn() IS NOT NULL"

#: The limits of coordinators.
_REPLACES_MAX, _SETTING_BYTES_MAX = 16, 256

#: Other spellings are not ours.
_NAME = re.compile(r"pactum:[a-z0-9._-]+:[0-9a-f]{32}:[0-9a-f]{32}:[0-9a-f]{16}", re.ASCII)

_PREPARE = (
    "SELECT pg_current_xact_id_if_assigned(), pg_current_xact_id(); "
    "PREPARE TRANSACTION {name}; SELECT " + FLUSHED + ", {unmark}"
)

_CHECK: LiteralString = """
SELECT current_setting('max_prepared_transactions')::int, current_setting('fsync'),
       current_setting('default_transaction_read_only')::bool, current_setting('server_version'),
       lower(current_setting('pactum.durable_storage', true)) IN ('on', 'true', 'yes', '1'),
       to_regnamespace('pactum_unfinished_restore') IS NOT NULL"""

_LISTING = "SELECT gid FROM pg_catalog.pg_prepared_xacts WHERE database = current_database()"

# The server lists the names first, and reads each xid only when it returns the row. If the transaction has ended in
# between, the row shows the xid of another one. So the names are read twice.
_PREPARED: LiteralString = """
SELECT gid, transaction::text::bigint, pg_snapshot_xmax(pg_current_snapshot())::text::bigint,
       extract(epoch FROM clock_timestamp() - prepared)::float8
  FROM pg_prepared_xacts WHERE database = current_database() AND starts_with(gid, %s) ORDER BY prepared"""


def branch_name(prefix: str, id: TransactionId, branch: int) -> str:
    """The name under which a branch is prepared."""
    return f"{prefix}{id.incarnation.hex()}:{id.gid.hex()}:{branch:016x}"


def branch_of(name: str) -> tuple[TransactionId, int]:
    """The transaction and the number of a prepared branch."""
    incarnation, gid, number = name.split(":")[2:]
    return TransactionId(incarnation=bytes.fromhex(incarnation), gid=bytes.fromhex(gid)), int(number, 16)


class Anchor(NamedTuple):
    """A server's history, and a position in its write-ahead log."""

    system: str
    timeline: int
    position: int

    @classmethod
    def of(cls, system: str, timeline: str, position: str) -> Anchor:
        high, low = position.split("/")
        return cls(system, int(timeline, 16), int(high, 16) << 32 | int(low, 16))

    def is_void_at(self, now: Anchor) -> bool:
        """Whether the same system has since been promoted, or has gone back in time."""
        return self.timeline < now.timeline or (self.timeline == now.timeline and self.position > now.position)

    def __str__(self) -> str:
        return f"{self.system}/{self.timeline:08X}/{self.position >> 32:X}/{self.position & 0xFFFFFFFF:X}"


def read_evidence(evidence: Evidence) -> tuple[int, Anchor]:
    """Reads the xid and the anchor."""
    try:
        return int(evidence.execution), Anchor.of(*evidence.anchor.split("/", 2))
    except ValueError, TypeError:
        raise HookError(f"the evidence {evidence.execution!r} was not written for PostgreSQL") from None


def full_xid(low: int, next: int) -> int:
    """The 64-bit xid of a live transaction. `low` has its lower half, and `next` is a recent 64-bit xid."""
    distance = (low - next + 2**31) % 2**32 - 2**31
    return next + distance


@dataclass(frozen=True)
class Prepared:
    """A branch that was found prepared."""

    name: str
    evidence: Evidence
    seconds: float


class Postgres:
    """A PostgreSQL database that takes part in transactions.

    ``name`` is the resource's name. All processes that use the same database give it the same name, and can then finish
    each other's branches after a crash. ``conninfo`` is a connection string of psycopg, or a function that returns the
    current one. Branches work on connections of ``pool``, a pool of ``psycopg_pool``. Without a pool each branch opens
    a connection.

    ``role`` is a role that all logins of the service have in common. It is needed if the login changes, since only the
    role that prepared a branch may end it.

    ``replaces`` lists the system identifiers of servers that this database has replaced for good. Commits that were
    unfinished there are then reported as hazards. ``pactum tx show`` has the number.

    With ``one_phase``, a transaction whose only branch is here commits without the decision log. That needs the tables
    of :meth:`install_markers`.
    """

    def __init__(
        self,
        name: str,
        conninfo: str | Callable[[], str],
        *,
        pool: Pool | AsyncPool | None = None,
        role: str | None = None,
        replaces: Iterable[int | str] | int | str = (),
        one_phase: bool = False,
    ) -> None:
        if not NAME.fullmatch(name):
            # It is not repeated: it may be the connection string, in the wrong place.
            raise Refused("the first argument is no name of a database: use 1 to 64 of a-z, 0-9, '-', '_' and '.'")
        self._replaces = [str(system) for system in ([replaces] if isinstance(replaces, int | str) else replaces)]
        if len(self._replaces) > _REPLACES_MAX or not all(re.fullmatch("-?[0-9]{1,20}", one) for one in self._replaces):
            raise Refused(f"replaces takes up to {_REPLACES_MAX} system identifiers, as in [7431009277162530914]")
        self.name = name
        self._pool = pool
        #: Whether the pool is known to begin a transaction, and so take the snapshot, when it hands out a connection.
        self._pool_begins = False
        self._role = sql.Identifier(role) if role else sql.SQL("NONE")
        self.own = OwnConnections(name, conninfo, self._role)
        self._role_name, self._role_quoted = role, self._role.as_string()
        self._markers = Markers(name, self.own, self._role_quoted, is_wanted=one_phase)
        #: The roles whose branches its own connections can end.
        self._owners: set[str] = set()
        self._login = ""
        self._held = Held()
        self._participant: Participant | None = None
        self._commits = Commits()
        self._availability = Availability()

    def __repr__(self) -> str:
        return f"<pactum.Postgres {self.name}>"

    def begin(self, transaction: Context | None = None) -> BranchWork:
        """Begins this database's part of a transaction, for use with ``with`` or ``async with``.

        The block gets a connection of psycopg: a ``Connection``, or with ``async with`` an ``AsyncConnection``. It is
        in a local transaction, which ends with the global one. So its ``commit``, ``rollback`` and ``close``
        are refused. For a part of the work that may fail, use ``with connection.transaction()``.

        A further block for the same transaction continues the work of the earlier ones. If they ran in another
        process, it would not see their changes, so the transaction aborts.

        If this call or the block raises, the whole transaction aborts.

        ``transaction`` is only needed in threads that do not inherit the current one.
        """
        participant = self._participant
        if participant is None:
            error = Refused(f"database {self.name} takes no part yet: pass it to pactum.connect(..., databases=[...])")
            if (context := transaction or current()) is not None:
                context._fail(Failure(str(error)))
            raise error
        context = required(transaction)
        return BranchWork(self, participant, context)

    def install_markers(self) -> None:
        """Creates the marker tables if they are missing, or raises :class:`Refused`. This method blocks.

        They are needed for ``one_phase``, and count for the processes that connect afterwards.
        """
        self._markers.install()

    @staticmethod
    def install_markers_sql() -> str:
        """The statement of :meth:`install_markers`, for a migration of your own."""
        return install_sql()

    def forget_markers_older_than(self, seconds: float) -> int:
        """Deletes the markers of transactions that began so long ago, and returns their number. This method blocks.

        Those transactions can no longer commit in one phase, and nobody can learn their outcomes. A day is a good
        choice. After :class:`Refused`, as when running commits were in the way, call it again.
        """
        return self._markers.forget_older_than(seconds)

    # ---- for the participant: these block ------------------------------------------------------

    def control(self) -> contextlib.AbstractContextManager[psycopg.Connection[Any]]:
        """A connection of our own."""
        return self.own.use()

    def forget(self) -> None:
        """Leaves everything to the parent process, after a fork."""
        self._participant, self._commits, self._held = None, Commits(), Held()
        self._availability = Availability()
        self.own.forget()

    def close(self) -> None:
        """Closes the idle connections."""
        self._participant, self.own.keeps = None, False
        self._held.close()
        self.own.survey.stop()
        self.own.close_idle()

    def check(self) -> tuple[str, dict[str, str]]:
        """Returns the database's identity, and settings for operators. Raises `Refused` if it cannot take part."""
        try:
            with self.own.use(new=True) as connection:
                return self.apply_rules(connection)
        except HookError as error:
            raise Refused(f"database {self.name} cannot take part: {error}") from None

    def apply_rules(self, connection: psycopg.Connection[Any]) -> tuple[str, dict[str, str]]:
        """The same on this connection. It raises `HookError` instead."""
        ((room, fsync, read_only, version, is_declared_durable, is_unfinished),) = ask(connection, _CHECK)
        if is_unfinished:
            raise HookError(
                "the restore of this database is unfinished (it has the schema pactum_unfinished_restore): "
                "run `pactum backup settle`, or restore into new databases"
            )
        if room == 0:
            raise HookError(
                "max_prepared_transactions is 0: set it to at least max_connections, on the standbys first, "
                "and restart each server"
            )
        if fsync != "on" and not is_declared_durable:
            raise HookError(
                "fsync is off, so a crash of the machine could lose prepared branches: turn it on. Only if the "
                "provider's storage is durable without it, add options=-cpactum.durable_storage%3Don to the "
                "parameters of the URL"
            )
        if read_only:
            raise HookError("default_transaction_read_only is on: turn it off for this role or database")
        refuse_withheld(connection)
        # Without a common role, the pool's login writes the marker. It is not known before a branch enlists.
        self._markers.look(connection, for_any_login=self._pool is not None and not self._role_name)
        try:
            ((database, system, *_),) = ask(connection, "SELECT current_database()::text, " + FLUSHED)
        except psycopg.Error as error:
            if "wal_level" not in str(error):
                raise
            raise HookError(f"{error}. On Aurora, set rds.logical_replication = 1") from None

        settings = {"server_version": version, "max_prepared_transactions": str(room), "fsync": fsync}
        settings["database_host"] = short(self.own.hosts, _SETTING_BYTES_MAX)
        if is_declared_durable:
            settings["pactum.durable_storage"] = "on"
        if cure := self.own.statistics.cure:
            settings["pg_stat_statements"] = cure
        return f"postgresql:{system}/{database}", settings

    def registration(self) -> Registration:
        """Checks the database, and describes it for a coordinator."""
        identity, settings = self.check()
        replaces = [f"postgresql:{system}/" for system in self._replaces]
        marker = bool(self._markers.are_usable)
        return Registration(resource=self.name, identity=identity, marker=marker, settings=settings, replaces=replaces)

    def prepare(self, name: str, session: Session, left: float, wait: float) -> Evidence:
        """Prepares a branch that has `left` seconds to its deadline. Raises unless it is prepared and durable."""
        query = _PREPARE.format(name=literal(name), unmark=session.unmark())
        with self._last_checks(name, session, left) as checks, Warnings(session.connection) as warnings:
            # Either of the two roles may be the one with the right to pause.
            role = role_for_prepare(self._owner(session), self._login) + self.own.statistics.pause
            *_, ready, prepared, after = session.run(checks + role + query, wait)
        # In a failed transaction PREPARE TRANSACTION succeeds, and rolls back.
        if prepared.command_status != b"PREPARE TRANSACTION":
            raise HookError(f"PostgreSQL answered PREPARE TRANSACTION with {prepared.command_status!r}")
        *anchor, _ = row_of(after)
        session.has_ended = True
        if warnings:
            with self.control() as connection:
                self._make_durable(connection)
        xid_of_work, xid = row_of(ready)
        text = str(Anchor.of(*anchor))
        return Evidence(execution=xid, anchor=text if xid_of_work else spelling.anchor_without_writes(text))

    def commit_in_one_phase(self, name: str, session: Session, left: float, wait: float) -> None:
        """Commits the only branch of a transaction. Raises if it is not certainly committed and durable."""
        with self._last_checks(name, session, left) as checks:
            self._markers.commit(name, session, checks, wait)

    def _owner(self, session: Session) -> str:
        return self._role_name or session.reported(b"session_authorization")

    @contextlib.contextmanager
    def _last_checks(self, name: str, session: Session, left: float) -> Iterator[str]:
        """Yields the statements that precede the end of a branch's work, and explains their error."""
        self._ensure_can_end(self._owner(session), session.place)
        try:
            yield self.own.statistics.pause + last_checks(name, milliseconds(left))
        except psycopg.errors.UndefinedObject as error:
            if NOT_THE_BRANCH not in str(error):
                raise
            raise HookError(
                "its local transaction was ended after the block, or has run RESET ALL: do not use its connection there"
            ) from None

    def _ensure_can_end(self, owner: str, place: str) -> None:
        """The pool has its own address and login. A branch that our connections cannot end would keep its locks."""
        self.own.survey.refuse_former(place)
        if place != self.own.place:
            # The server may have restarted.
            self.own.close_idle()
            self.check()
            if place != self.own.place:
                raise HookError("its pool leads to another database or server than its connection string")
        if owner not in self._owners:
            with self.control() as connection:
                query: LiteralString = "SELECT pg_has_role(session_user, %s, 'MEMBER'), session_user::text"
                ((is_member, self._login),) = ask(connection, query, [owner])
                if not is_member:
                    raise HookError(
                        f"the login of its connection string could not end a branch of role {owner}: grant it that "
                        "role, or pass a common one as role="
                    )
            self._owners.add(owner)

    def commit(self, name: str, decided: Evidence, own: bool) -> BranchOutcome:
        """Commits this execution of a branch, or finds out how it ended. `own`: this process prepared it."""
        self._held.end(name, commits=own)
        with self.control() as connection:
            if own and self._commit(connection, name, decided):
                return BRANCH_OUTCOME_COMMITTED
            xid, anchor = read_evidence(decided)
            found = self._find(connection, name)
            if found and found[0].evidence.execution == decided.execution and self._commit(connection, name, decided):
                return BRANCH_OUTCOME_COMMITTED
            status = self._fate(connection, name, xid, anchor)
            if status == "elsewhere":
                raise HookError(
                    f"the branch was prepared on another server than the one that {self.name} leads to now. If this "
                    f"database has replaced the other for good, pass replaces=[{anchor.system}] to pactum.Postgres. If "
                    "two databases share the name, give each its own. If a failover is under way, the address still "
                    "leads to the old primary"
                )
            if status == "committed":
                self._make_durable(connection)
                return BRANCH_OUTCOME_COMMITTED
        return BRANCH_OUTCOME_HEURISTIC_ABORTED if status == "aborted" else BRANCH_OUTCOME_HEURISTIC_HAZARD

    def _commit(self, connection: psycopg.Connection[Any], name: str, decided: Evidence) -> bool:
        if is_done := self._end(connection, "COMMIT", name):
            self._commits.remember(self.own.places[connection], name, decided)
        return is_done

    def lost(self) -> list[str]:
        """The branches whose commits a failover or restore has undone, as far as they are to be reported now."""
        if commits := self._commits.not_at(self.own.place):
            with self.control() as connection:
                self._compare(connection, {name: read_evidence(evidence)[1] for name, evidence in commits.items()})
        return self._commits.reports()

    def _compare(self, connection: psycopg.Connection[Any], commits: dict[str, Anchor]) -> None:
        """A commit comes after the position in its anchor. It is lost if this server's history forks before that."""
        now = Anchor.of(*ask(connection, "SELECT " + _INSERTED)[0])
        # A former primary knows nothing about later commits. After a mere restart, a failover can still lose them.
        known = {name: then for name, then in commits.items() if then.system == now.system and then.is_void_at(now)}
        fork = self._fork(connection) if any(then.timeline < now.timeline for then in known.values()) else None
        gone = [
            name
            for name, then in known.items()
            if then.position > (fork if fork and then.timeline < now.timeline else now.position)
        ]
        # One that is prepared again is committed again.
        if lost := [name for name in gone if not self._find(connection, name)]:
            log.error(
                "%s has lost %d committed branches, in a failover or restore: `pactum heuristic list` shows them. "
                "Only the last %d commits of this process were checked",
                *(self.name, len(lost), COMMITS_MAX),
            )
        self._commits.settle(known, lost)

    def _fork(self, connection: psycopg.Connection[Any]) -> int | None:
        """Where a promoted server has left the history of its primary. It knows that until it restarts."""
        with contextlib.suppress(psycopg.errors.InsufficientPrivilege):
            ((position,),) = ask(connection, "SELECT (pg_last_wal_replay_lsn() - '0/0')::int8")
            if position:
                return int(position)
        log.warning(
            "%s has failed over or was restored, and does not tell from which position: without synchronous "
            "replication, it may have lost commits",
            self.name,
        )
        return None

    def abort(self, name: str, prepared: Evidence | None) -> BranchOutcome:
        """Rolls a branch back, if it is prepared."""
        self._held.end(name, commits=False)
        with self.control() as connection:
            # Most aborts are of open work. A ROLLBACK PREPARED would put an error into the server's log.
            if prepared is None and not ask(connection, "SELECT 1 FROM pg_prepared_xacts WHERE gid = %s", [name]):
                return BRANCH_OUTCOME_ABORTED
            if self._end(connection, "ROLLBACK", name) or prepared is None:
                return BRANCH_OUTCOME_ABORTED
            # We ended it and lost the answer, or somebody ended it by hand. On another server the next scan finds it.
            status = self._fate(connection, name, *read_evidence(prepared))
        if status == "elsewhere":
            self.own.close_idle()
        return BRANCH_OUTCOME_HEURISTIC_COMMITTED if status == "committed" else BRANCH_OUTCOME_ABORTED

    def prepared(self, prefix: str) -> list[Prepared]:
        """Lists the branches that are prepared in this database, the oldest first."""
        with self.control() as connection:
            return self._find(connection, prefix)

    def prepared_names(self) -> list[str]:
        """Lists only the names of all prepared transactions, which is cheaper."""
        with self.control() as connection:
            (result,) = exchange(connection, _LISTING, ANSWER_WAIT)
        return [(result.get_value(row, 0) or b"").decode("latin-1") for row in range(result.ntuples)]

    def _find(self, connection: psycopg.Connection[Any], prefix: str) -> list[Prepared]:
        rows = ask(connection, _PREPARED, [prefix])
        if not rows:
            return []
        still = {row[0] for row in ask(connection, _PREPARED, [prefix])}
        (place,) = ask(connection, "SELECT " + FLUSHED)
        anchor = str(Anchor.of(*place))
        return [
            Prepared(name, Evidence(execution=str(full_xid(low, next)), anchor=anchor), seconds)
            for name, low, next, seconds in rows
            if name in still and _NAME.fullmatch(name)
        ]

    def _end(self, connection: psycopg.Connection[Any], verb: LiteralString, name: str) -> bool:
        """Returns false if no branch of that name is prepared, which says nothing about its end."""
        # If it waits for a standby beyond our time limit, the server goes on, and answers a repetition with "busy".
        order = f"{verb} PREPARED {literal(name)}"
        with Warnings(connection) as warnings:
            try:
                try:
                    exchange(connection, order, ANSWER_WAIT)
                except psycopg.errors.InsufficientPrivilege:
                    # Another login has prepared it. A member of its role may act as that.
                    owners = ask(connection, "SELECT owner::text FROM pg_prepared_xacts WHERE gid = %s", [name])
                    if not owners or owners[0][0] is None:
                        raise
                    ask(connection, sql.SQL("SET ROLE {}").format(sql.Identifier(owners[0][0])))
                    try:
                        exchange(connection, order, ANSWER_WAIT)
                    finally:
                        ask(connection, sql.SQL("SET ROLE {}").format(self._role))
            except psycopg.errors.UndefinedObject:
                return False
        if warnings and verb == "COMMIT":
            # The wait for a synchronous standby was cancelled.
            self._make_durable(connection)
        return True

    def _fate(self, connection: psycopg.Connection[Any], name: str, xid: int, then: Anchor) -> str:
        """How a branch ended that is not prepared here: committed, aborted, elsewhere or unknown.

        Raises if it may not have ended.
        """
        try:
            ((status,),) = ask(connection, "SELECT pg_xact_status(%s::text::xid8)", [str(xid)])
        except psycopg.errors.InvalidParameterValue:
            status = None  # This server has not assigned the xid yet.
        # Asked afterwards: if the server is replaced in between, this shows it.
        (place,) = ask(connection, "SELECT " + _INSERTED)
        now = Anchor.of(*place)
        if then.system != now.system or then.timeline > now.timeline:
            return "unknown" if then.system in self._replaces else "elsewhere"
        if then.is_void_at(now) and not self._was_streamed(connection, then, now):
            log.error("%s: the database went back in time since the vote, so its end cannot be proved", name)
            return "unknown"
        if status == "in progress":
            raise HookError(f"{name} is not prepared in this database, but its transaction {xid} has not ended")
        return status or "unknown"

    def _was_streamed(self, connection: psycopg.Connection[Any], then: Anchor, now: Anchor) -> bool:
        """Whether this server has replayed the PREPARE as a standby, and was then promoted to the next timeline.

        The xid is then still that of the branch. The server knows this until it restarts.
        """
        if then.timeline + 1 == now.timeline and then.position:
            with contextlib.suppress(psycopg.errors.InsufficientPrivilege):
                return ask(connection, _STREAMED, [then.position]) == [(True,)]
        return False

    def _make_durable(self, connection: psycopg.Connection[Any]) -> None:
        """Waits until everything that was committed before has reached the synchronous standbys."""
        # No time limit: each repetition would leave another waiting session at the server.
        with Warnings(connection) as warnings, connection.transaction():
            connection.execute("SELECT " + SYNCHRONOUS + "true), pg_logical_emit_message(true, 'pactum', '')")
        if warnings:
            raise HookError(f"the commit may not have reached the synchronous standby: {warnings[0]}")

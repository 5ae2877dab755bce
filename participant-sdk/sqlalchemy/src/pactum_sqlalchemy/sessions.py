"""Links the transactions of the application's sessions to Pactum's, so that `session.commit()` covers all binds."""

from asyncio import CancelledError
from typing import Any, cast

from sqlalchemy import Connection, Engine, event
from sqlalchemy.orm import Session, SessionTransaction

from . import ending, internals, testing
from .branches import OWNER, Branch
from .databases import Databases
from .engines import can_take_part, why_outside
from .errors import OTHER_DATABASES, Aborted, OutcomeUnknown, Refused, logger
from .internals import ExecutionOptions
from .options import Options
from .transactions import Transaction, current

#: The attribute of a session's outermost `SessionTransaction` that holds its `Link`.
LINK = "pactum_link"

READ_ONLY = "postgresql_readonly"

BYPASSED = "this version of SQLAlchemy has bypassed Pactum: use a version that the README names"


class Link:
    """Gives one transaction of a session its connections, and ends with it."""

    #: How the session joins the transactions of those connections, as SQLAlchemy's `join_transaction_mode`.
    mode = "rollback_only"

    def __init__(self, native: SessionTransaction, transaction: Transaction) -> None:
        self.native, self.transaction = native, transaction
        #: A bind that cannot take part. The session may use it only while it uses nothing else.
        self.outsider: Engine | Connection | None = None
        #: What has gone through the replaced methods of `native`: requests for these engines, and the commit.
        self.engines: set[Engine] = set()
        self.has_seen_commit = False
        #: For each open savepoint, the number of services that had joined before it.
        self.enlisted_before: dict[SessionTransaction, int] = {}
        internals.supply_connections(native, self.supply, self.mode)
        internals.after_last_flush(native, self.commit)

    def supply(self, bind: Engine | Connection, options: ExecutionOptions) -> Connection | None:
        transaction = self.transaction
        self.engines.add(bind.engine)
        if transaction.databases.is_independent(bind.engine) or transaction.bypasses(bind):
            return None

        if self.native.session.twophase:
            transaction.refuse("the gateway prepares the databases: remove twophase=True from the session")
        if bind is not self.outsider:
            self.refuse_outsider()
        if isinstance(bind, Engine) and can_take_part(bind):
            transaction.databases.used[bind] = None
            return self.branch(bind, options).connection

        self.outsider = bind
        if transaction.branches or transaction.is_global:
            self.refuse_outsider()
        return None

    def refuse_outsider(self) -> None:
        if bind := self.outsider:
            why = "is bound as an open connection" if isinstance(bind, Connection) else why_outside(bind)
            self.transaction.refuse(f"{bind.engine.url} would commit alone, since it {why}. {OTHER_DATABASES}")

    def branch(self, engine: Engine, options: ExecutionOptions) -> Branch:
        transaction = self.transaction
        transaction.check()
        try:
            return transaction.branch(engine, options)
        except Exception:
            # A session that has got no connection yet may try again, as it may without Pactum.
            if not transaction.branches:
                transaction.failure = None
            raise

    def share(self) -> Transaction:
        """Returns the transaction for use with a service or a key, which need the gateway even with one database."""
        self.refuse_outsider()
        self.transaction.make_global()
        if not self.transaction.branches and isinstance(bind := self.native.session.bind, Engine):
            self.transaction.databases.used[bind] = None
        return self.transaction

    def watch(self, level: SessionTransaction) -> None:
        self.enlisted_before[level] = len(self.transaction.enlisted)
        if level.nested:
            internals.after_last_flush(level, lambda: self.enlisted_before.pop(level))

    def end(self, level: SessionTransaction) -> None:
        enlisted = len(self.transaction.enlisted)
        if self.enlisted_before.pop(level, enlisted) < enlisted:
            self.transaction.doom(Aborted("no rollback to a savepoint can undo a call to a service"))
        if level is self.native:
            self.close()

    def commit(self) -> bool:
        """Returns whether a database has committed."""
        self.has_seen_commit = True
        try:
            ending.commit_branches(self.transaction)
            return bool(self.transaction.branches)
        except CancelledError:
            # The task must end, as it would without Pactum. So the receipt goes to the log.
            if self.transaction.receipt:
                logger.warning("a task was cancelled in its commit, and %s", OutcomeUnknown(self.transaction.receipt))
            raise
        finally:
            self.close()

    def detach(self) -> None:
        for branch in self.transaction.branches.values():
            internals.take_back(self.native, branch.connection)

    def close(self) -> None:
        self.transaction.is_over = True
        self.detach()
        ending.close_branches(self.transaction)


class ServiceLink(Link):
    """In a called service, each transaction of a session is a savepoint in the caller's transaction.

    It keeps its own local settings and read-only mode: see "A helper's transaction" in docs/reference/clients.md.
    """

    mode = "create_savepoint"

    def __init__(self, native: SessionTransaction, transaction: Transaction) -> None:
        super().__init__(native, transaction)
        #: The branches in which this session has its savepoint.
        self.branches: set[Branch] = set()
        self.options: dict[Engine, ExecutionOptions] = {}
        self.helper = f"t{next(transaction.link_numbers)}"
        #: The engines whose `begin` listeners have run for this session.
        self.begun: set[Engine] = set()
        transaction.links.append(self)

    def lend(self, connection: Connection) -> Connection:
        """The application may keep the result of `session.connection()` while another session works."""
        session = self.native.session
        if connection.engine not in self.transaction.branches:
            return connection

        def take_again() -> None:
            if link_of(session) is not self:
                self.transaction.refuse("the transaction of this connection's session has ended")
            session.connection({"bind": connection.engine})

        return internals.view_of(connection, take_again)

    def branch(self, engine: Engine, options: ExecutionOptions) -> Branch:
        if engine not in self.transaction.branches:
            self.begun.add(engine)
        options = self.options[engine] = {**self.options.get(engine, {}), **options}
        options = {name: value for name, value in options.items() if name != READ_ONLY}
        branch = self.transaction.branch(engine, options)

        # Reset the options of the connection's previous session, such as the schema of another tenant.
        stale = branch.connection.get_execution_options().keys() - {*options, OWNER, "isolation_level"}
        branch.configure({name: engine.get_execution_options().get(name) for name in stale})
        for other in list(self.transaction.links):
            other.hand_over(branch)
        branch.announce(self.helper)
        self.branches.add(branch)
        branch.may_have_written = branch.has_cursor = False
        return branch

    def has_set_savepoint(self, branch: Branch) -> None:
        connection = branch.connection
        if self.options[connection.engine].get(READ_ONLY):
            branch.make_read_only()
        # A listener of the engine may select the tenant for each transaction.
        if connection.engine not in self.begun:
            self.begun.add(connection.engine)
            connection.dispatch.begin(connection)
            branch.may_have_written = False

    def hand_over(self, branch: Branch) -> None:
        """Releases this session's savepoint, since a rollback to it would also undo the work of another session."""
        if branch not in self.branches:
            return
        if branch.may_have_written or branch.has_cursor or self.native.session.in_nested_transaction():
            self.transaction.refuse("a called service has one connection to a database: end one session's work first")

        self.branches.remove(branch)
        internals.take_back(self.native, branch.connection)
        if savepoint := branch.connection.get_nested_transaction():
            savepoint.commit()

    def share(self) -> Transaction:
        if self.native not in self.enlisted_before:
            self.watch(self.native)
        return self.transaction

    def commit(self) -> bool:
        self.has_seen_commit = True
        if ending.needs_outcome(self.native.session):
            self.transaction.refuse(ending.NO_OUTCOME)
        self.enlisted_before.pop(self.native, None)
        return False

    def refuse_open_work(self) -> None:
        """Raises `Refused` if the session has work of which nobody knows yet whether it should commit."""
        session = self.native.session
        has_changes = session.new or session.deleted or any(map(session.is_modified, session.dirty))
        if has_changes or self.enlisted_before or any(branch.may_have_written for branch in self.branches):
            self.transaction.refuse(
                "a called service must commit or roll back its session before it responds: "
                'give a FastAPI dependency that does this scope="function"'
            )

    def close(self) -> None:
        self.transaction.links.remove(self)


def listen(sessions: Any, databases: Databases, options: Options) -> None:
    """Gives each transaction of these sessions a `Link`."""

    def begin(session: Session, level: SessionTransaction) -> None:
        link = link_of(session)
        if link and level.nested:
            link.watch(level)
        elif not (link or level.parent):
            vars(level)[LINK] = (
                ServiceLink(level, outer) if (outer := current.get()) else Link(level, Transaction(databases, options))
            )

    def end(session: Session, level: SessionTransaction) -> None:
        if link := vars(level).pop(LINK, None) or link_of(session):
            link.end(level)

    def note_savepoint(session: Session, level: SessionTransaction, connection: Connection) -> None:
        """The connection's newest savepoint is that of the session, which sets one in each database that it uses."""
        link = link_of(session)
        if link and connection.engine not in link.engines:
            link.transaction.refuse(BYPASSED)
        branch = link.transaction.branches.get(connection.engine) if link else None
        if branch and branch.lone_savepoints and (level.nested or isinstance(link, ServiceLink)):
            branch.lone_savepoints.popitem()
        if branch and isinstance(link, ServiceLink) and not level.nested:
            link.has_set_savepoint(branch)

    def check_commit(session: Session) -> None:
        if (link := link_of(session)) and not (link.has_seen_commit or session.in_nested_transaction()):
            link.transaction.refuse(BYPASSED)

    vars(check_commit)["is_of_pactum"] = True
    event.listen(sessions, "after_commit", check_commit, insert=True)
    event.listen(sessions, "after_begin", note_savepoint, insert=True)
    event.listen(sessions, "after_transaction_create", begin, insert=True)
    event.listen(sessions, "after_transaction_end", end, insert=True)


def blocking_session(session: Any) -> Session:
    """Returns the `Session` behind a scoped session or one for asyncio."""
    session = session() if callable(session) else session
    return cast(Session, getattr(session, "sync_session", session))


def link_of(session: Session) -> Link | None:
    return getattr(session.get_transaction(), LINK, None)


def declare_global(session: Any) -> None:
    """Says that the session's present transaction may go on from MySQL or MariaDB to another database or a service.

    Call this before its first statement. If that runs in PostgreSQL, nothing changes.
    """
    if link := begun_link(blocking_session(session)):
        link.transaction.is_declared = True


def shared_transaction(session: Session) -> Transaction | None:
    """Returns the session's transaction for use with a service or a key. In tests, it may have none."""
    link = begun_link(session)
    return link.share() if link else None


def begun_link(session: Session) -> Link | None:
    if not session.in_transaction():
        session.begin()
    if link := link_of(session):
        return link
    if not testing.is_without_gateway:
        raise Refused("this session commits alone: pass its sessionmaker or its class to commit_together()")
    return None

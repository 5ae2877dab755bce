"""The state of a transaction, which belongs to a session or to one run of a block (a function of the application)."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, NoReturn

from sqlalchemy import Connection, Engine
from sqlalchemy.orm import InstanceState

from . import spares, testing
from .branches import OWNER, Branch, BranchWithoutGateway
from .databases import Databases, Maker
from .engines import connect, leads_to_gateway
from .errors import OTHER_DATABASES, Aborted, Refused, is_conflict
from .internals import ExecutionOptions
from .mysql import is_mysql
from .options import Options
from .savepoints import Savepoint, innermost
from .sessions import BlockSession, Levels
from .traces import current_traceparent

if TYPE_CHECKING:
    from .own_sessions import ServiceLink

#: The maximum number of flushes in a row while listeners keep adding objects. SQLAlchemy has the same limit.
FLUSHES_MAX = 100

current: ContextVar[Transaction | None] = ContextVar("pactum_transaction", default=None)


@contextmanager
def inside(transaction: Transaction | None) -> Iterator[None]:
    outer, outer_savepoint = current.set(transaction), innermost.set(None)
    try:
        yield
    finally:
        current.reset(outer)
        innermost.reset(outer_savepoint)


class Transaction:
    def __init__(
        self, databases: Databases, options: Options, context: str | None = None, *, is_of_session: bool = False
    ) -> None:
        #: Whether the switch for tests lets it use databases that are not behind a gateway.
        self.may_bypass = testing.is_without_gateway and not testing.REAL_CONTEXT.match(context or "")
        #: In tests, where its binds have led: to a "fixture", a "server" or a "gateway".
        self.places: set[str] = set()
        self.databases, self.options, self.context = databases, options, None if self.may_bypass else context
        self.is_joined = context is not None
        self.is_of_session = is_of_session
        #: Whether the gateway commits it. That of a session is an ordinary one until it uses a second database.
        self.is_global = not (is_of_session or self.may_bypass)
        #: Whether it becomes global at its first statement, if that runs in MySQL.
        self.is_declared = options.always_global
        #: What `pactum.outcome` needs. It is set just before the COMMIT that decides.
        self.receipt = ""
        self.traceparent = options.traceparent or current_traceparent()

        #: The local transaction (branch) in each database. The first is the root, whose COMMIT commits all others. If
        #: this service has joined its caller's transaction, the root is in the caller.
        self.branches: dict[Engine, Branch] = {}
        self.opening = databases.new_lock()
        self.sessions: list[BlockSession] = []
        self.sessions_by_maker: dict[Maker, Any] = {}
        #: In a called service, the open transactions of the application's own sessions.
        self.links: list[ServiceLink] = []
        self.savepoints: list[Savepoint] = []
        self.hooks: list[Callable[[], object]] = []

        #: `enlisted` has the branches that called services have reported. `service_abort` is the first `pactum-aborted`
        #: header that a called service has sent.
        self.enlisted: list[str] = []
        self.service_abort: str | None = None
        #: The calls to services that are running, and the engines for which a branch is being opened.
        self.operations: list[object] = []
        #: How many statements and calls have ended. This shows whether other work ran while a branch was being opened.
        self.ended = 0
        #: Whether a server-side cursor was opened. Its later fetches can take locks without any event, so from then on
        #: every statement first waits for commits that the transaction may have seen in another database.
        self.has_cursor = False
        #: Whether a detached object with unsaved changes was added to a session. A rollback erases those changes, so
        #: the block cannot be retried.
        self.has_outside_changes = False
        #: The objects that a block has changed, although they belonged to none of its sessions.
        self.outside_objects: set[InstanceState[Any]] = set()

        #: Why the transaction cannot commit, even if the application has caught the error.
        self.failure: BaseException | None = None
        self.is_over = False

    def doom(self, error: BaseException) -> BaseException:
        if self.failure is None:
            self.failure = error
        return error

    def refuse(self, advice: str) -> NoReturn:
        raise self.doom(Refused(advice))

    @contextmanager
    def essential(self) -> Iterator[None]:
        """Wraps a step that must succeed. If it raises, the transaction can no longer commit."""
        try:
            yield
        except BaseException as error:
            self.doom(error)
            raise

    def check(self) -> None:
        """Raises an error unless this task may work in the transaction now."""
        if self.is_over:
            raise Refused("the block has ended: wait for its tasks inside of it, or start them with on_commit()")
        if self.failure is not None:
            raise Aborted(f"the transaction has aborted: {self.failure}", is_conflict(self.failure)) from self.failure
        if innermost.get() is not (self.savepoints[-1] if self.savepoints else None):
            self.refuse("a nested block cannot run beside other work of its transaction: run them one after the other")

    def is_watched(self) -> bool:
        """Whether Pactum checks its statements. A session's transaction in one database runs as without Pactum."""
        return self.is_global or not self.is_of_session

    def is_busy(self) -> bool:
        return bool(self.operations) or any(branch.running for branch in self.branches.values())

    def check_idle(self) -> None:
        self.check()
        if self.is_busy():
            self.refuse("a statement or a call is still running: wait for it before a block begins or ends")

    def session(self, maker: Maker) -> Any:
        self.check()
        if maker not in self.sessions_by_maker:
            if maker not in self.databases.makers:
                self.refuse("this sessionmaker was not passed to the Pactum object of the block")
            public, session = self.databases.new_session(maker)
            session.pactum = Levels(session, self)
            self.sessions.append(session)
            self.sessions_by_maker.setdefault(maker, public)
            self.refuse_mixed_forms()
        return self.sessions_by_maker[maker]

    def refuse_mixed_forms(self) -> None:
        if self.links and (self.sessions or self.savepoints):
            self.refuse("a called service uses either its own sessions, or blocks with pactum.session(maker)")

    def branch(self, bind: Engine | Connection, options: ExecutionOptions | None = None) -> Branch:
        """Returns the branch in a database, with these execution options of SQLAlchemy. The first use opens it."""
        self.check()
        engine = bind.engine
        if engine not in self.branches:
            self.operations.append(engine)
            try:
                with self.opening, self.essential():
                    self.check()
                    if engine not in self.branches:
                        self._open(bind, options or {})
            finally:
                self.operations.remove(engine)
        if options:
            self.branches[engine].configure(options)
        return self.branches[engine]

    def make_global(self) -> None:
        """Hands the transaction to the gateway, with the work that it has done in its first database."""
        self.check()
        if not self.is_global:
            with self.essential():
                for root in self.branches.values():
                    if root.is_at_gateway:
                        self._enter(root)
            self.is_global = True

    def _enter(self, branch: Branch) -> None:
        options: dict[str, object] = {"context": self.context}
        if self.context is None:
            timeout_ms = None if self.options.timeout is None else round(self.options.timeout * 1000)
            options = {"timeout_ms": timeout_ms, "name": self.options.name, "traceparent": self.traceparent}
        context = branch.enter(options | {"waiting_rule": "off" if self.options.waiting_rule is False else None})
        self.context = self.context or context

    def bypasses(self, bind: Engine | Connection) -> bool:
        """Whether the switch for tests lets this bind commit by itself."""
        if not self.may_bypass:
            return False
        is_fixture = isinstance(bind, Connection) and bind.in_transaction()
        place = "fixture" if is_fixture else "gateway" if leads_to_gateway(bind.engine) else "server"
        self.places.add(place)
        if self.places >= {"gateway", "server"}:
            self.refuse("one engine leads to a gateway and another does not: list that one in independent=")
        return place != "gateway"

    def _connect(self, bind: Engine | Connection, options: ExecutionOptions) -> Branch:
        if self.bypasses(bind):
            return BranchWithoutGateway(bind, options)
        if isinstance(bind, Connection) and bind in self.databases.binds():
            self.refuse(f"a sessionmaker is bound to an open connection. {OTHER_DATABASES}")

        if self.branches or not self.is_of_session or (self.is_declared and is_mysql(bind.engine)):
            self.make_global()
        with spares.later({engine.pool for engine in self.branches}, bind.engine.pool, self.databases):
            return connect(bind.engine, options, self._enter if self.is_global else lambda branch: branch.begin())

    def _open(self, bind: Engine | Connection, options: ExecutionOptions) -> None:
        engine = bind.engine
        if not self.databases.covers(engine):
            self.refuse(f"{engine.url} is not in the bind= or binds= of the block's sessionmakers")
        if self.options.isolation:
            options = {"isolation_level": self.options.isolation, **options}
        if self.options.read_only:
            options = {"postgresql_readonly": True, **options}

        ended_before = self.ended
        branch = self._connect(bind, options)
        branch.needs_turn = self.ended != ended_before
        branch.connection.execution_options(**{OWNER: self})
        # Replace the dict instead of changing it, because another thread may be iterating over it.
        self.branches = self.branches | {engine: branch}

        if self.is_over:
            branch.close()
        self.check()

    def note_work(self, place: Branch | None) -> None:
        """Notes that a statement in the branch `place` has ended, or a call to a service if `place` is None.

        All other branches must then call `pactum.turn()` before their next statement. It waits for the commits that the
        transaction may have seen meanwhile.
        """
        self.ended += 1
        for branch in self.branches.values():
            if branch is not place:
                branch.needs_turn = True
                branch.lone_savepoints = dict.fromkeys(branch.lone_savepoints, True)

    def flush(self) -> None:
        for _ in range(FLUSHES_MAX):
            self.check_idle()
            if not all(session.pactum.stack[-1].native.is_active for session in self.sessions):
                raise Aborted("a flush has failed: to go on after such an error, put the flush in begin_nested()")

            changed = [session for session in self.sessions if session.new or session.dirty or session.deleted]
            if not changed:
                return
            for session in changed:
                session.flush()
        self.refuse("a listener changes objects at every flush")

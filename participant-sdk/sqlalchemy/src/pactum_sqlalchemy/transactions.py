"""The state of a transaction, which belongs to a session or to one request of a called service."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, NoReturn

from sqlalchemy import Connection, Engine

from . import spares, testing
from .branches import OWNER, Branch
from .databases import Databases
from .engines import connect, leads_to_gateway
from .errors import OTHER_DATABASES, Aborted, Refused, is_conflict
from .internals import ExecutionOptions
from .mysql import is_mysql
from .options import Options
from .traces import current_traceparent

if TYPE_CHECKING:
    from .sessions import ServiceLink

#: In a called service, the caller's transaction.
current: ContextVar[Transaction | None] = ContextVar("pactum_transaction", default=None)


@contextmanager
def inside(transaction: Transaction | None) -> Iterator[None]:
    outer = current.set(transaction)
    try:
        yield
    finally:
        current.reset(outer)


class Transaction:
    def __init__(self, databases: Databases, options: Options, context: str | None = None) -> None:
        #: Whether the switch for tests lets it use databases that are not behind a gateway.
        self.may_bypass = testing.is_without_gateway and not testing.REAL_CONTEXT.match(context or "")
        #: In tests, where its binds have led: to a "fixture", a "server" or a "gateway".
        self.places: set[str] = set()
        self.databases, self.options, self.context = databases, options, None if self.may_bypass else context
        self.is_joined = context is not None
        #: Whether the gateway commits it. That of a session is an ordinary one until it uses a second database.
        self.is_global = self.is_joined and not self.may_bypass
        #: Whether it becomes global at its first statement, if that runs in MySQL.
        self.is_declared = options.always_global
        #: What `pactum.outcome` needs. It is set just before the COMMIT that decides.
        self.receipt = ""
        self.traceparent = options.traceparent or current_traceparent()

        #: The local transaction (branch) in each database. The first is the root, whose COMMIT commits all others. If
        #: this service has joined its caller's transaction, the root is in the caller.
        self.branches: dict[Engine, Branch] = {}
        self.opening = databases.new_lock()
        #: In a called service, the open transactions of the application's sessions.
        self.links: list[ServiceLink] = []
        self.link_numbers = itertools.count(1)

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
            raise Refused("the transaction has ended: wait for its tasks before the commit or the response")
        if self.failure is not None:
            raise Aborted(f"the transaction has aborted: {self.failure}", is_conflict(self.failure)) from self.failure

    def is_watched(self) -> bool:
        """Whether Pactum checks its statements. A session's transaction in one database runs as without Pactum."""
        return self.is_global or self.is_joined

    def is_busy(self) -> bool:
        return bool(self.operations) or any(branch.running for branch in self.branches.values())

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
                    self._enter(root)
            self.is_global = True

    def _enter(self, branch: Branch) -> None:
        options: dict[str, object] = {"context": self.context, "traceparent": self.traceparent}
        if self.context is None:
            timeout_ms = None if self.options.timeout is None else round(self.options.timeout * 1000)
            options = {"timeout_ms": timeout_ms, "name": self.options.name, "traceparent": self.traceparent}
            options["branches"] = "separate" if self.options.separate_branches else None
        elif not self.is_joined:
            options["commit"] = "with_root"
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
        if isinstance(bind, Connection):
            self.refuse(f"a sessionmaker is bound to an open connection. {OTHER_DATABASES}")

        if self.branches or self.is_joined or (self.is_declared and is_mysql(bind.engine)):
            self.make_global()
        with spares.later(self, [engine.pool for engine in self.branches], bind.engine.pool, self.databases):
            return connect(bind.engine, options, self._enter if self.is_global else lambda branch: branch.begin())

    def _open(self, bind: Engine | Connection, options: ExecutionOptions) -> None:
        engine = bind.engine
        if self.options.isolation:
            options = {"isolation_level": self.options.isolation, **options}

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

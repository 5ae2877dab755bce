"""The local transaction that one global transaction has in one database, until the coordinator asks for the vote.

All blocks of `begin()` in this process share it, so that each sees what the earlier ones wrote. They take turns.
"""

from __future__ import annotations

import logging
import threading
import time
from concurrent.futures import Future
from functools import partial
from typing import TYPE_CHECKING
from weakref import WeakSet

import psycopg
from psycopg import sql
from psycopg.pq import TransactionStatus

from ._context import Context, Failure
from ._guard import ADVICE, Guard
from ._session import Session
from ._threads import Threads
from .errors import Aborted, PactumError

if TYPE_CHECKING:
    from typing_extensions import LiteralString

    from ._postgres import Postgres

log = logging.getLogger("pactum")

_LIMITS: LiteralString = "SET LOCAL lock_timeout = {}; SET LOCAL statement_timeout = {}"
_BEGIN: LiteralString = (
    "SET LOCAL pactum.branch = {}; SET LOCAL application_name = {}; "
    "SET LOCAL idle_in_transaction_session_timeout = {}; " + _LIMITS
)

#: How long after the deadline the server ends an abandoned session. This leaves time for an Abort on its way.
_GRACE = 5


def _milliseconds(*seconds: float) -> list[int]:
    return [max(1, round(length * 1000)) for length in seconds]  # 0 means no limit.


class Turn:
    """A block's place in the queue for the connection."""

    def __init__(self, around: frozenset[Turn]) -> None:
        #: The blocks inside which this one was begun. They wait for it, so it does not wait for them.
        self.around = around
        #: Done when the block may go on.
        self.come: Future[None] = Future()
        self.come.set_running_or_notify_cancel()
        self.is_over = False


class LocalWork:
    """The methods that use the connection block."""

    def __init__(self, database: Postgres, context: Context, threads: Threads) -> None:
        self.database, self._deadline, self._threads = database, context._deadline, threads
        self._lock = threading.Lock()
        self._inside: set[Turn] = set()
        self._waiting: list[Turn] = []
        #: Counts the blocks that have ended, and their statements.
        self.steps = 0
        #: Whether a statement was cancelled. The cancellation may still be on its way.
        self._cancelled = False
        #: The contexts whose blocks have had the connection.
        self._users: WeakSet[Context] = WeakSet()
        #: Whether it was stopped from outside while the service's code ran on, which may still use the connection.
        self._interrupted = False
        #: psycopg warns if an object is deleted while its connection is open.
        self._replaced: list[Session] = []
        self.session: Session | None = None
        #: The name under which it is prepared.
        self.name = ""
        #: Whether the coordinator is known to have the branch of that name.
        self.is_enlisted = False
        #: Why it takes no more work.
        self.failure: Failure | None = None

    @property
    def time_left(self) -> float:
        """Seconds until the transaction's deadline."""
        return max(0.0, self._deadline - time.monotonic())

    @property
    def answer_wait(self) -> float:
        """The server ends a statement at the deadline, so a longer silence means a dead connection."""
        return self.time_left + _GRACE

    # ---- for blocks ----------------------------------------------------------------------------

    def ask(self, turn: Turn, context: Context) -> None:
        """Adds a block to the queue. It must call `leave` later."""
        with self._lock:
            self._users.add(context)
            self._waiting.append(turn)
            self._admit()

    def _admit(self) -> None:
        for turn in list(self._waiting):
            if self.failure is None and self._inside <= turn.around:
                self._inside.add(turn)
            elif self.failure is None:
                continue
            self._waiting.remove(turn)
            turn.come.set_result(None)

    def progress(self) -> object:
        """A value that changes while the blocks get on."""
        with self._lock:
            session = self.session
            is_busy = session is None or session.connection.pgconn.transaction_status == TransactionStatus.ACTIVE
            return object() if is_busy and self.time_left else self.steps

    def ensure_open(self) -> None:
        """Raises if the work can no longer be committed."""
        if (failure := self.failure) is not None:
            raise Aborted(
                f"the transaction ended before the work in {self.database.name} did: {failure.problem}",
                can_retry=failure.is_conflict,
            )

    def begin(self, session: Session, patience: float | None) -> None:
        """Begins the local transaction. With `patience`, a dead or read-only connection is closed and left out."""
        try:
            self.ensure_open()
            if session.pooled:
                session.refuse_stray_work(patience or self.answer_wait)
                self.database.own.check_pool(session.connection)
            left = self.time_left
            # A lock timeout comes before the deadline, so that it is reported as such.
            limits = (left * 0.9, left)
            _, gid, branch = self.name.rsplit(":", 2)
            then = sql.SQL(_BEGIN).format(self.name, f"pactum {gid} {branch}", *_milliseconds(left + _GRACE, *limits))
            found = session.begin(then, patience or self.answer_wait)
            if patience and not found.takes_writes:
                return session.release(close=True)
            own = (found.lock_timeout, found.statement_timeout)
            shorter = tuple(min(ours, theirs or ours) for ours, theirs in zip(limits, own, strict=True))
            if shorter != limits:
                session.run(sql.SQL(_LIMITS).format(*_milliseconds(*shorter)), self.answer_wait)
        except BaseException as error:
            session.release(close=True)
            if patience and isinstance(error, psycopg.OperationalError):
                return
            raise
        self._use(session)

    def replace(self, session: Session) -> None:
        """Goes on with another object for the same connection: one for threads instead of asyncio, or the reverse."""
        assert self.session is not None
        if self.session.pooled or len(self._inside) > 1:
            raise PactumError(
                f"the work in {self.database.name} cannot be continued here: use `with` for all its blocks, or "
                "`async with` in one event loop"
            )
        # The two objects would give the same names to prepared statements.
        session.connection.prepare_threshold = None
        session.take_over(self.session)
        self._replaced.append(self.session)
        self._use(session)

    def _use(self, session: Session) -> None:
        session.guard = Guard(session.for_blocks(), self)
        self.session = session

    def check(self) -> None:
        """Checks that the local transaction is still the one that was begun, and that no statement failed."""
        self.ensure_open()
        assert self.session is not None
        # Otherwise the outer block does it.
        if len(self._inside) == 1:
            _, row = self.session.run("SELECT current_setting('pactum.branch', true)", self.answer_wait)
            if row != (self.name,):
                raise PactumError(
                    f"the local transaction in {self.database.name} was ended inside the block, and what was committed "
                    f"there stays: {ADVICE}"
                )
        self.ensure_open()

    def leave(self, turn: Turn) -> None:
        """A block has ended, or waits no longer."""
        with self._lock:
            turn.is_over = True
            self.steps += turn in self._inside
            self._inside.discard(turn)
            if turn in self._waiting:
                self._waiting.remove(turn)
            self._admit()
        self._release()

    def fail(self, cause: BaseException | Failure) -> None:
        """Makes sure that the work never commits. Does not block."""
        self._mark(cause if isinstance(cause, Failure) else Failure.of("its work", cause))
        if not self._inside:
            self._threads.submit(self._release)

    def _mark(self, failure: Failure) -> Failure:
        with self._lock:
            self.failure = self.failure or failure
            self._admit()
            return self.failure

    def _release(self) -> None:
        """Rolls back failed work. A block keeps the connection until it ends."""
        with self._lock:
            if self.failure is None or self._inside or self.session is None:
                return
            session, self.session = self.session, None
        release = partial(session.release, close=self._cancelled or self._interrupted)
        if session.blocks_its_loop():
            self._threads.submit(release)
        else:
            release()

    # ---- for the participant -------------------------------------------------------------------

    def take(self) -> Session | Failure:
        """Takes the connection, to prepare the work. If it cannot be prepared, returns why. It then never commits."""
        with self._lock:
            is_done = not self._inside and not any(user._joined for user in self._users)
            if self.failure is None and is_done and self.session is not None:
                self.failure = Failure("commit was requested")
                session, self.session = self.session, None
                return session
        return self.stop("commit was requested before its work was done")

    def stop(self, problem: str) -> Failure:
        """Makes sure that the work never commits, and ends its running statement. Returns why."""
        with self._lock:
            self._interrupted |= self.failure is None and any(not user._ended for user in self._users)
        failure = self._mark(Failure(problem))
        with self._lock:
            running = self.session if self._inside and not self._cancelled else None
            self._cancelled |= running is not None
        try:
            if running is not None:
                running.cancel()
        except psycopg.Error as error:
            log.debug("%s: could not stop its work: %s", self.name, error)
        self._release()
        return failure

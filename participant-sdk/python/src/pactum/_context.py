"""The transaction that a piece of work belongs to, and the two headers that carry it: see docs/protocol.md."""

from __future__ import annotations

import re
import threading
import time
from collections.abc import Iterable
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING
from uuid import UUID

from ._log import log
from .errors import PactumError
from .v1.types_pb2 import Branch, TransactionId

if TYPE_CHECKING:
    from ._branch import BranchWork
    from ._local import LocalWork


CONTEXT_HEADER = "pactum-context"
ENLISTED_HEADER = "pactum-enlisted"
BRANCHES_MAX = 64
TIME_LEFT_MAX = 3600.0

_CONTEXT = re.compile(r"([0-9a-f]{32})-([0-9a-f]{32})-(0|[1-9][0-9]{0,6})", re.ASCII)
_BRANCH = re.compile(r"([0-9a-f]{16}):([a-z0-9][a-z0-9._-]{0,63}):([0-9a-f]{32}):([01])", re.ASCII)
_NIL = bytes(16)
#: How the id of a branch begins that stands for a remote call, and has no local transaction.
_REMOTE = 0x7E407ECA11

#: The resources of whose split work this process has warned, and how many there may be: responses can name any.
_warned: set[str] = set()
_WARNED_MAX = 1000

#: The current context, for each thread and each asyncio task.
active: ContextVar[Context | None] = ContextVar("pactum", default=None)


@dataclass(frozen=True)
class Failure:
    """Why work cannot be committed."""

    problem: str
    #: Whether a repetition can avoid it.
    is_conflict: bool = False

    @classmethod
    def of(cls, what: str, error: BaseException) -> Failure:
        return cls(f"{what} failed with {type(error).__name__}: {error}", is_conflict(error))


def is_conflict(error: object, depth: int = 8) -> bool:
    """Whether a repetition can avoid this error, or one that it wraps."""
    if getattr(error, "sqlstate", None) in ("55P03", "40P01", "40001") or getattr(error, "can_retry", False):
        return True
    if depth == 0 or not isinstance(error, BaseException):
        return False
    members = getattr(error, "exceptions", ())  # Those of an ExceptionGroup.
    wrapped = (error.__cause__ or error.__context__, *(members if isinstance(members, tuple) else ()))
    return any(is_conflict(inner, depth - 1) for inner in wrapped)


class Context:
    """A global transaction, as the work inside it sees it. It may be used by several threads at once.

    ``with pactum.transaction() as tx`` returns one, and in a service behind one of the middlewares
    :func:`pactum.current` does.
    """

    def __init__(self, id: TransactionId, time_left: float) -> None:
        self._id = id
        self._deadline = time.monotonic() + min(time_left, TIME_LEFT_MAX)
        self._lock = threading.Lock()
        self._branches: dict[int, Branch] = {}
        self._unanswered = 0
        self._broken = False
        #: Whether it is committed through this object, so that the commit names all its branches.
        self._is_origin = False
        #: Whether it was begun by `with`, so that its commit blocks this thread.
        self._blocks = False
        #: The blocks of `begin()` that have not ended.
        self._open: set[BranchWork] = set()
        #: The blocks with `join=True` that have not ended.
        self._joined: set[object] = set()
        #: Which block was still open when its own block ended.
        self._cut_short: Failure | None = None
        #: Whether the response has started, so that its caller learns of no more branches.
        self._answered = False
        #: Whether its block has ended, or its response is complete.
        self._ended = False
        #: The local transactions that its blocks use, and those of them for which it has enlisted a branch.
        self._work: set[LocalWork] = set()
        self._enlisted_work: set[LocalWork] = set()
        #: Why the transaction must abort.
        self._failure: Failure | None = None
        #: The resources in which two processes have worked, and whether the transaction then aborts.
        self._split: list[str] = []
        self._refuses_split = False
        self._unfinished: tuple[str, ...] = ()

    @classmethod
    def parse(cls, header: str) -> Context:
        """Reads the value of a ``pactum-context`` header.

        Raises ``ValueError`` if it is malformed. Refuse the request then: its caller expects the work to be part of
        the transaction.
        """
        match = _CONTEXT.fullmatch(header)
        if match:
            incarnation, gid, left = bytes.fromhex(match[1]), bytes.fromhex(match[2]), int(match[3])
            if incarnation != _NIL and gid != _NIL and left <= TIME_LEFT_MAX * 1000:
                return cls(TransactionId(incarnation=incarnation, gid=gid), left / 1000)
        raise ValueError(f"header {CONTEXT_HEADER} is malformed: <incarnation>-<gid>-<milliseconds left> is needed")

    @property
    def id(self) -> str:
        """The transaction's id, as ``pactum tx show`` takes it."""
        return str(UUID(bytes=self._id.gid))

    @property
    def time_left(self) -> float:
        """Seconds until the transaction is aborted if it is undecided."""
        return max(0.0, self._deadline - time.monotonic())

    @property
    def unfinished(self) -> tuple[str, ...]:
        """After the commit: the resources whose branches had not committed in time. Usually there are none.

        They will, but their work may not be visible yet, and the others may have committed before them.
        """
        return self._unfinished

    def refuse_split_work(self) -> None:
        """Makes the transaction abort if two processes work in one database, earlier or later.

        That happens if two calls reach different processes of a service. Each then has a local transaction of its own,
        and does not see the other's changes. Without this call the transaction may commit, and a warning is logged once
        for each database.
        """
        self._refuses_split = True
        self._judge_split()

    def __repr__(self) -> str:
        return f"<pactum.Context {self.id}>"

    # ---- headers -------------------------------------------------------------------------------

    def header(self) -> str:
        """The value of ``pactum-context`` for a call that starts now. Pass its response to :meth:`record`.

        :func:`pactum.carry` does both for requests and httpx.
        """
        with self._lock:
            self._unanswered += 1
        return f"{self._id.incarnation.hex()}-{self._id.gid.hex()}-{int(self.time_left * 1000)}"

    def record(self, enlisted: Iterable[str]) -> None:
        """Reads the ``pactum-enlisted`` headers of a response, also of one with an error status."""
        with self._lock:
            self._unanswered -= 1
            for entry in (entry.strip(" \t") for line in enlisted for entry in line.split(",")):
                match = _BRANCH.fullmatch(entry)
                if match:
                    number, instance = int(match[1], 16), bytes.fromhex(match[3])
                    self._add(Branch(id=number, resource=match[2], instance=instance, marker=match[4] == "1"))
                elif entry == "more":
                    # A call of that service was not answered, and never will be.
                    self._unanswered += 1
                else:
                    self._broken = True
        self._judge_split()

    def enlisted_header(self) -> str | None:
        """The value of ``pactum-enlisted`` for the response to the call that brought this context, if it needs one."""
        with self._lock:
            # Without a branch here that votes no, only this makes every caller abort.
            has_failed = self._failure is not None and not any(work.is_enlisted for work in self._work)
            # A branch here would vote no if the joined block is still open then.
            is_half_done = self._joined and (self._branches or self._unanswered) and not self._enlisted_work
            if self._broken or has_failed or is_half_done:
                return "too-many"
            entries = [
                f"{branch.id:016x}:{branch.resource}:{branch.instance.hex()}:{int(branch.marker)}"
                for branch in self._branches.values()
            ]
            return ",".join(entries + ["more"] * (self._unanswered > 0)) or None

    # ---- for this package ----------------------------------------------------------------------

    def _enter(self, block: BranchWork, work: LocalWork) -> None:
        """Notes that a block of `begin()` starts. Raises if the transaction cannot have its work."""
        with self._lock:
            is_late, failure = self._answered or self._ended, self._failure
            if not is_late:
                self._open.add(block)
                self._work.add(work)
        if is_late:
            why = "the response has started" if self._answered else "the transaction has ended"
            error = PactumError(f"{why}, and more work cannot be part of it: do it before")
            self._fail(Failure.of(work.database.name, error))
            raise error
        if failure is not None:
            work.fail(failure)

    def _close(self) -> None:
        """Its own block has ended. Each block of `begin()` has ended, or is refused, or makes it abort."""
        with self._lock:
            self._ended = True
            if self._joined:
                self._cut_short = Failure("commit was requested before a block that had joined it was done")
            elif blocks := list(self._open):
                names = ", ".join(sorted({block.database.name for block in blocks}))
                self._cut_short = Failure(f"{names}: commit was requested before its work was done")

    def _fail(self, failure: Failure) -> None:
        """Makes the transaction abort, and rolls back its work in this process. Does not block."""
        with self._lock:
            if self._ended or self._failure is not None:
                return
            self._failure, failed = failure, list(self._work)
        for work in failed:
            work.fail(failure)

    def _join_failed(self, failure: Failure) -> None:
        """The same for a block with `join=True`. It counts after the response too, until the work has voted."""
        self._fail(failure)
        if not self._is_origin:
            for work in list(self._work):
                work.fail(failure)

    def _request_failed(self, failure: Failure) -> None:
        """The request that brought this context has failed. If it has done no work, its caller may repeat it."""
        if self._branches or self._work:
            self._fail(failure)

    def _enlisted(self, branch: Branch) -> None:
        with self._lock:
            self._add(branch)
        self._judge_split()

    def _judge_split(self) -> None:
        """Whether split work does harm cannot be known: an UPDATE may also be right to find no row."""
        for resource in list(self._split):
            problem = (
                f"the work in {resource} is split between two local transactions, which do not see each other's "
                "changes: two processes have worked there"
            )
            if resource not in _warned and len(_warned) < _WARNED_MAX:
                _warned.add(resource)
                log.warning("transaction %s: %s; refuse_split_work() makes such a transaction abort", self.id, problem)
            if self._refuses_split:
                self._fail(Failure(problem))

    def _add(self, branch: Branch) -> None:
        if branch.id >> 24 != _REMOTE and any(
            known.resource == branch.resource and known.instance != branch.instance for known in self._branches.values()
        ):
            self._split.append(branch.resource)
        self._branches[branch.id] = branch
        self._broken |= len(self._branches) > BRANCHES_MAX

    def _branch_set(self) -> tuple[list[Branch], bool, bool]:
        """The known branches, whether others may have enlisted, and whether they can never be named completely."""
        with self._lock:
            return list(self._branches.values()), self._unanswered > 0, self._broken


def current() -> Context | None:
    """The transaction of the current thread or asyncio task, or ``None``."""
    return active.get()


def required(given: Context | None) -> Context:
    """The given context, or the current one."""
    context = given or active.get()
    if context is None:
        raise PactumError(
            "there is no transaction here: use `with pactum.transaction()`, or a middleware of this package. "
            "A new thread does not inherit it: pass it on, as in begin(tx)"
        )
    return context

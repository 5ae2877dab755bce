"""All that SQLAlchemy needs for `pactum gateway`."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from contextvars import ContextVar
from typing import Any

from sqlalchemy import Engine, event, func, select
from sqlalchemy.orm import Session, SessionTransaction, SessionTransactionOrigin


class Everywhere(list[Session]):
    """A session for each engine."""

    #: For the header pactum-context of a request.
    context = ""
    #: For the header pactum-enlisted of the response. It is set when the block has ended without an error.
    enlisted = ""

    def __init__(self) -> None:
        self._branches: list[str] = []
        self._savepoints: dict[SessionTransaction, tuple[list[SessionTransaction], int]] = {}
        self._is_copying = False
        self._flaw = ""

    def include(self, enlisted: str | None) -> None:
        """Accepts the work of a service. Takes the header pactum-enlisted of its response."""
        if not enlisted:
            self._flaw = "a service has not joined"
            raise RuntimeError(self._flaw)
        self._branches.append(enlisted)

    def _copy_savepoint(self, session: Session, savepoint: SessionTransaction) -> None:
        if savepoint.nested and not self._is_copying:
            with self._copying():
                copies = [other.begin_nested() for other in self if other is not session]
                self._savepoints[savepoint] = copies, len(self._branches)

    def _flush(self, session: Session) -> None:
        if session.in_nested_transaction():
            for each in self:
                each.flush()

    def _end_copies(self, session: Session, savepoint: SessionTransaction) -> None:
        if savepoint in self._savepoints:
            copies, branches = self._savepoints.pop(savepoint)
            is_released = session.info.pop("released", None) is savepoint
            with self._copying():
                for copy in copies:
                    copy.commit() if is_released else copy.rollback()
            if not is_released and len(self._branches) > branches:
                self._flaw = "a savepoint cannot undo the work of a service"

    @contextmanager
    def _copying(self) -> Iterator[None]:
        self._is_copying = True
        try:
            yield
        except BaseException:
            self._flaw = "a savepoint has failed in one database"
            raise
        finally:
            self._is_copying = False


def atomic_everywhere(root: Engine, *others: Engine) -> AbstractContextManager[Everywhere]:
    """Yields a session for each engine. They commit together at the end, or none does."""
    return _transact(None, root, *others)


def join_everywhere(context: str | None, first: Engine, *others: Engine) -> AbstractContextManager[Everywhere]:
    """The same in a called service: the sessions commit when the caller does. Takes the header pactum-context."""
    return _transact(context or "", first, *others)


@contextmanager
def _transact(context: str | None, *engines: Engine) -> Iterator[Everywhere]:
    if any(each.is_active for each in _begun.get()) or not all(isinstance(each, Engine) for each in engines):
        raise RuntimeError("a global transaction cannot start inside another transaction")
    sessions = Everywhere()
    with ExitStack() as stack:
        # Prepared rows are not visible yet, so they must not be read again after the commit.
        sessions += [stack.enter_context(Session(each, autobegin=False, expire_on_commit=False)) for each in engines]
        transactions = [stack.enter_context(session.begin()) for session in sessions]
        held = [_HeldHooks(session) for session in sessions]
        for session in sessions:
            event.listen(session, "after_transaction_create", sessions._copy_savepoint)
            event.listen(session, "before_commit", sessions._flush)
            event.listen(session, "after_transaction_end", sessions._end_copies)
        root = transactions.pop(0) if context is None else None
        sessions.context = str(root.session.scalar(select(func.pactum.begin())) if root else context)
        for each in transactions:
            sessions.include(each.session.scalar(select(func.pactum.join(sessions.context))))

        yield sessions

        if sessions._flaw:
            raise RuntimeError(sessions._flaw)
        for session in sessions:
            session.flush()
        if not root and any(each.hooks for each in held):
            raise RuntimeError("a called service cannot have after-commit hooks")
        for each in reversed(transactions):
            each.commit()
        enlisted = ",".join(sessions._branches)
        if root:
            if enlisted:
                root.session.execute(select(func.pactum.include(enlisted)))
            root.commit()
    sessions.enlisted = enlisted
    for session, after_commit in zip(sessions, held, strict=True):
        after_commit.hooks(session)


class _HeldHooks:
    """Takes the place of a session's after_commit event. It accepts listeners, but does not call them."""

    def __init__(self, session: Any) -> None:
        self.hooks = session.dispatch.after_commit.for_modify(session.dispatch)
        session.dispatch.after_commit = self

    def __getattr__(self, name: str) -> Any:
        return getattr(self.hooks, name)

    def __call__(self, session: Session) -> None:
        session.info["released"] = session.get_nested_transaction()


_begun: ContextVar[tuple[SessionTransaction, ...]] = ContextVar("begun", default=())


@event.listens_for(Session, "after_transaction_create")
def _note_begin(_: Session, transaction: SessionTransaction) -> None:
    if transaction.origin is SessionTransactionOrigin.BEGIN:
        _begun.set((*(each for each in _begun.get() if each.is_active), transaction))

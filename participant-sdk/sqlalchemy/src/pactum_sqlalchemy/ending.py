"""Commits or rolls back a transaction."""

import time
from asyncio import CancelledError
from collections.abc import Callable
from contextlib import ExitStack, suppress

from sqlalchemy import event
from sqlalchemy.orm import Session

from .branches import FINISH, Branch
from .errors import Aborted, OutcomeUnknown, is_conflict, logger, sqlstate
from .transactions import Transaction, current

#: How many seconds a rollback waits for a running statement before it discards that statement's connection.
STATEMENT_SECONDS = 5

NO_OUTCOME = "a called service never learns the outcome: use sessions without after_commit listeners"


class Commit:
    """Commits a transaction that was begun in this process, as opposed to one that was joined."""

    def __init__(self, transaction: Transaction) -> None:
        self.transaction = transaction
        self.committing: list[Session] = []
        self.has_committed = False

    def run(self) -> None:
        try:
            self._commit_sessions()
            close_sessions(self.transaction)
            for hook in self.transaction.hooks:
                self._call(hook)
        except CancelledError as error:
            # The transaction may have committed, so raise OutcomeUnknown instead of the cancellation. `asyncio.timeout`
            # would turn the cancellation into a TimeoutError, which looks like a rollback.
            if self.transaction.receipt:
                raise OutcomeUnknown(self.transaction.receipt) from error
            raise

    def _commit_sessions(self) -> None:
        """Commits all sessions, with the databases' commit in the middle.

        The databases must commit after all before_commit listeners and before any after_commit listener, but
        `Session.commit()` calls both kinds. So this method registers itself as a session's last before_commit listener,
        and does the remaining steps from inside that session's commit.
        """
        remaining = [session for session in self.transaction.sessions if session not in self.committing]
        for session in remaining:
            if session.dispatch.before_commit:
                check_end(self.transaction)
                self.committing.append(session)
                event.listen(session, "before_commit", lambda _: self._commit_sessions())
                return self._call(Session.commit, session)

        # Flushing can open further sessions, whose before_commit listeners must run too.
        count = len(self.transaction.sessions)
        self.transaction.flush()
        if len(self.transaction.sessions) > count:
            return self._commit_sessions()

        commit_branches(self.transaction)
        self.has_committed = True
        current.set(None)
        for session in remaining:
            self._call(Session.commit, session)

    def _call(self, function: Callable[..., object], *arguments: object) -> None:
        try:
            function(*arguments)
        except Exception:
            if not self.has_committed:
                raise
            logger.exception("the transaction has committed, but a hook or a listener has failed")


def commit_branches(transaction: Transaction) -> None:
    branches = seal(transaction)
    together = [branch for branch in branches if transaction.is_global and branch.is_at_gateway]
    for branch in reversed(branches):
        if branch not in together:
            branch.commit()
    if not together:
        return close_branches(transaction)

    root, *others = together
    transaction.receipt = root.ask(FINISH, branches=prepare(others, transaction.enlisted))

    try:
        root.commit()
    except Exception as error:
        # Only these errors, such as a lost connection or a cancelled statement, leave the outcome of the COMMIT
        # unknown. Any other error means that the transaction has aborted.
        state = sqlstate(error)
        if state[:2] not in ("", "08", "57", "HY"):
            raise
        close_branches(transaction)
        outcome = transaction.databases.outcome(transaction.receipt, repeats=state != "08007")
        if outcome == "aborted":
            raise Aborted("the connection was lost, and the transaction has aborted", is_conflict=True) from error
        if outcome != "committed":
            raise OutcomeUnknown(transaction.receipt) from error
    close_branches(transaction)


def check_end(transaction: Transaction) -> None:
    transaction.check_idle()
    if transaction.savepoints:
        transaction.refuse("a nested block is still open: use begin_nested() in a `with` statement")


def seal(transaction: Transaction) -> list[Branch]:
    """Closes the transaction to further work, and returns its branches."""
    check_end(transaction)
    transaction.is_over = True
    if transaction.is_busy():
        transaction.refuse("another thread is still working in the block: wait for it before the block ends")

    branches = list(transaction.branches.values())
    if transaction.is_watched() and not all(branch.is_open() for branch in branches):
        raise Aborted("the transaction has aborted: one of its connections was rolled back or lost")
    return branches


def prepare(branches: list[Branch], enlisted: list[str]) -> str:
    names = ",".join(enlisted)
    for branch in branches:
        names = branch.ask(FINISH, branches=names)
        branch.commit()
    return names


def needs_outcome(session: Session) -> bool:
    """Whether the session has after_commit listeners, apart from this package's own."""
    return any(not hasattr(listener, "is_of_pactum") for listener in session.dispatch.after_commit)


def prepare_service(transaction: Transaction) -> dict[str, str]:
    """Prepares a called service's work for the caller's commit, and returns the headers for its response."""
    for session in transaction.sessions:
        session.dispatch.before_commit(session)
    transaction.flush()
    if any(map(needs_outcome, transaction.sessions)):
        transaction.refuse(NO_OUTCOME)
    for link in list(transaction.links):
        link.refuse_open_work()

    if transaction.may_bypass:  # A test has made the context up, so no caller will commit.
        enlisted = ""
        commit_branches(transaction)
    else:
        if not transaction.branches and not transaction.enlisted:
            transaction.branch(transaction.databases.first())
        enlisted = prepare(seal(transaction), transaction.enlisted)
    close_branches(transaction)
    close_sessions(transaction)
    return {"pactum-enlisted": enlisted}


def roll_back_service(transaction: Transaction) -> dict[str, str]:
    """Rolls back the work of a called service, and returns the headers for its response."""
    roll_back(transaction)
    reason = transaction.service_abort
    if reason is None and transaction.failure and is_conflict(transaction.failure):
        reason = "conflict; a called service has met a conflict"
    return {} if reason is None else {"pactum-aborted": reason, "pactum-enlisted": "too-many"}


def roll_back(transaction: Transaction) -> None:
    transaction.is_over = True
    try:
        stop_statements(transaction)
        # Roll each session back, so that it forgets its inserts and a retry can add the same objects again.
        for session in transaction.sessions:
            while session.pactum.stack:
                with suppress(Exception):
                    session.pactum.roll_back()
    finally:
        close_branches(transaction)
        close_sessions(transaction)


def close_sessions(transaction: Transaction) -> None:
    while transaction.sessions:
        with suppress(Exception):
            Session.close(transaction.sessions.pop())


def close_branches(transaction: Transaction) -> None:
    for link in list(transaction.links):
        link.detach()
    with ExitStack() as closing:
        for branch in transaction.branches.values():
            closing.callback(branch.close)


def stop_statements(transaction: Transaction) -> None:
    deadline = time.monotonic() + STATEMENT_SECONDS
    while any(branch.running for branch in transaction.branches.values()) and time.monotonic() < deadline:
        transaction.databases.sleep(0.01)

    for branch in transaction.branches.values():
        if branch.running:
            branch.close()

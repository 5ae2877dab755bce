"""Commits or rolls back a transaction."""

import time
from contextlib import ExitStack

from sqlalchemy.orm import Session

from . import spares
from .branches import FINISH, Branch
from .errors import Aborted, OutcomeUnknown, is_conflict, sqlstate
from .transactions import Transaction

#: How many seconds a rollback waits for a running statement before it discards that statement's connection.
STATEMENT_SECONDS = 5

NO_OUTCOME = "a called service never learns the outcome: use sessions without after_commit listeners"


def commit_branches(transaction: Transaction) -> None:
    branches = seal(transaction)
    if not (transaction.is_global and branches):
        for branch in branches:
            branch.commit()
        return close_branches(transaction)

    root, *others = branches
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


def seal(transaction: Transaction) -> list[Branch]:
    """Closes the transaction to further work, and returns its branches."""
    transaction.check()
    transaction.is_over = True
    if transaction.is_busy():
        transaction.refuse("a statement or a call is still running: wait for it before the transaction ends")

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
    transaction.check()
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
    return {"pactum-enlisted": enlisted}


def roll_back_service(transaction: Transaction) -> dict[str, str]:
    """Rolls back the work of a called service, and returns the headers for its response."""
    transaction.is_over = True
    try:
        stop_statements(transaction)
    finally:
        close_branches(transaction)

    reason = transaction.service_abort
    if reason is None and transaction.failure and is_conflict(transaction.failure):
        reason = "conflict; a called service has met a conflict"
    return {} if reason is None else {"pactum-aborted": reason, "pactum-enlisted": "too-many"}


def close_branches(transaction: Transaction) -> None:
    spares.forget_route(transaction)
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

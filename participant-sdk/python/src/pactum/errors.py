"""The errors of this package."""

__all__ = ["Aborted", "DatabaseBehind", "HeuristicOutcome", "NoSnapshot", "OutcomeUnknown", "PactumError", "Refused"]


class PactumError(Exception):
    """The base of all errors of this package."""


class Refused(PactumError):
    """A request was refused, or a setting is wrong. Nothing was committed."""


class KeyReused(Refused):
    """The idempotency key was used for another request."""


class KeyCommitted(PactumError):
    """An earlier call with this idempotency key has committed, but its result did not fit JSON."""


class NoSnapshot(Refused):
    """A snapshot could not be taken. The message names the cause."""

    def __init__(self, message: str, *, can_retry: bool = False) -> None:
        super().__init__(message)
        #: Whether a later attempt may succeed without an operator.
        self.can_retry = can_retry


class Aborted(PactumError):
    """The transaction was aborted. Nothing was committed, in any database."""

    def __init__(self, message: str, *, can_retry: bool = False) -> None:
        super().__init__(message)
        #: Whether the same work may succeed if it is run again: a lock was not granted in time, two transactions
        #: waited for each other, or a coordinator has stopped.
        self.can_retry = can_retry


class DatabaseBehind(Aborted):
    """A database may lack rows of a transaction that the program has seen elsewhere, and the wait for them has failed.

    If a statement or ``begin()`` raises this error, its transaction aborts, even if the program catches the error.
    """


class KeyInUse(Aborted):
    """Another call has had the idempotency key for as long as this one could wait. That call may still commit."""


class OutcomeUnknown(PactumError):
    """The answer to the commit was lost, or the wait for it was interrupted. The transaction may be committed or
    aborted, everywhere alike.

    Run the work again only if it has an idempotency key. ``pactum tx show ID`` tells the outcome, unless that is
    forgotten: the transaction is too old for the log, or the log was restored or is another one. Then look at its rows.
    """

    def __init__(self, transaction: str, problem: str) -> None:
        super().__init__(f"it is not known whether transaction {transaction} was committed: {problem}")
        #: The transaction's id.
        self.transaction = transaction
        self._problem = problem

    def __reduce__(self) -> tuple[object, ...]:
        # For pickle and copy. They would pass only the message to the constructor.
        return type(self), (self.transaction, self._problem), vars(self)


class HeuristicOutcome(PactumError):
    """A part of the transaction was ended by hand, against the decision, or it is not known how it ended (a hazard).

    An operator must compare the databases. After a hazard that a failover has caused, they usually agree.
    """

"""What `commit_together` returns: the functions for idempotency keys, services and outcomes."""

import inspect
from collections.abc import Callable, MutableMapping
from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn

from sqlalchemy.orm import Session

from . import ending, keys
from .calls import Call
from .databases import Databases
from .errors import Refused
from .keys import Key
from .options import Isolation, Options
from .sessions import blocking_session, shared_transaction
from .transactions import Transaction, current, inside

NO_BLOCKS = (
    "the package has no blocks: call commit_together() with one sessionmaker that has all engines in binds=, "
    "and commit its sessions yourself"
)


class Base:
    """The part that `Pactum` and `AsyncPactum` share. Only `commit_together` makes them."""

    def __init__(self, databases: Databases, *others: object, **options: object) -> None:
        if not isinstance(databases, Databases):
            raise Refused(NO_BLOCKS)
        self.databases = databases

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> NoReturn:
            is_of_blocks = name in ("atomic", "run", "session", "on_commit")
            raise AttributeError(NO_BLOCKS if is_of_blocks else f"{type(self).__name__} has no attribute {name!r}")


class Pactum(Base):
    """For blocking sessions."""

    def outcome(self, receipt: str) -> str:
        """Asks whether a transaction has committed. Returns `unknown` if no gateway answers within 10 s."""
        return self.databases.outcome(receipt)

    def once[T](self, session: Session, key: Key, work: Callable[[], T]) -> T:
        """Runs the function and commits the session. If the key has a result already, returns that instead."""
        return keys.once(self.databases, blocking_session(session), key, partial(completed, work))

    def call(self, session: Session | None = None) -> Call:
        """Returns a context manager for one request to a service, which joins the session's transaction.

        A called service needs no session to pass its caller's transaction on.
        """
        return begin_call(session)

    def join[T](
        self,
        context: str,
        work: Callable[[], T],
        reply: MutableMapping[str, str],
        *,
        isolation: Isolation | None = None,
        traceparent: str | None = None,
    ) -> T:
        """Runs the function in a caller's transaction.

        The headers to send with the response are added to `reply`, even if the function raises.
        """
        options = Options(isolation=isolation, traceparent=traceparent)
        return join(Transaction(self.databases, options, context), partial(completed, work), reply)


def completed[T](work: Callable[[], T]) -> T:
    result = work()
    if inspect.iscoroutine(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise Refused(
            "the function has returned before its work: it cannot yield, and `async def` needs an AsyncSession"
        )
    return result


def begin_call(session: Any) -> Call:
    if session is not None:
        return Call(shared_transaction(blocking_session(session)))
    if transaction := current.get():
        return Call(transaction)
    raise Refused("the service would commit alone: pass the session to pactum.call()")


def join[T](transaction: Transaction, work: Callable[[], T], reply: MutableMapping[str, str]) -> T:
    if not (transaction.context or transaction.may_bypass):
        raise Refused("the caller's pactum-context is empty")
    try:
        with inside(transaction):
            result = work()
            reply.update(ending.prepare_service(transaction))
    except BaseException:
        reply.update(ending.roll_back_service(transaction))
        raise
    return result

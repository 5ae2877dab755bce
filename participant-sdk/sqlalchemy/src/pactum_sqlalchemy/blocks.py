"""Runs *blocks*: functions whose work in all databases commits or rolls back as one transaction."""

import inspect
import json
import logging
import random
from collections.abc import Callable, Iterable, MutableMapping
from functools import partial, wraps
from typing import Any, ParamSpec, TypeVar, Unpack, cast

from sqlalchemy.orm import Session, sessionmaker

from . import ending, keys, statements
from .calls import Call
from .databases import Databases
from .errors import Aborted, OutcomeUnknown, Refused, is_conflict, logger
from .keys import Key
from .options import BlockOptions, JoinOptions, Options
from .outside_objects import check_arguments, note_changes, warn_of_unsaved_changes
from .own_sessions import blocking_session, shared_transaction
from .results import load_result
from .savepoints import Savepoint
from .transactions import Transaction, current, inside

P = ParamSpec("P")
T = TypeVar("T")
S = TypeVar("S", bound=Session)

DEFAULT_RETRIES = 10

UNFINISHED = "a block cannot yield, so decorate the route and not a dependency; for `async def`, use AsyncPactum"
UNREPEATABLE = (
    "the block cannot run again after its conflict, since the rollback has erased the changes of a detached object: "
    "load and change that object in the block, or use session.merge() instead of session.add()"
)


class Pactum:
    """Commits the work of several sessionmakers together. Their engines must connect to the gateway.

    The unit of work, called a block, is always a function. The body of a `with` statement could not be retried after a
    conflict. `commit_together` also returns this class, for keys, services and outcomes.
    """

    def __init__(self, first: sessionmaker[Any], *others: sessionmaker[Any], independent: Iterable[Any] = ()) -> None:
        if not all(isinstance(maker, sessionmaker) for maker in (first, *others)):
            raise TypeError("Pactum takes sessionmakers, and AsyncPactum takes async_sessionmakers")
        if any(hasattr(maker.class_, "sync_session_class") for maker in (first, *others)):
            raise TypeError("replace sessionmaker(class_=AsyncSession) with async_sessionmaker")
        self.databases = Databases((first, *others), independent)
        statements.listen()

    def atomic(self, **options: Unpack[BlockOptions]) -> Callable[[Callable[P, T]], Callable[P, T]]:
        """Returns a decorator that runs each call of a function as a block, in one transaction across all databases."""

        def decorate(function: Callable[P, T]) -> Callable[P, T]:
            check_blocking(function)

            @wraps(function)
            def block(*arguments: P.args, **keywords: P.kwargs) -> T:
                check_arguments(self.databases, [*arguments, *keywords.values()])
                return self.run(lambda: function(*arguments, **keywords), **options)

            return block

        return decorate

    def run(self, work: Callable[[], T], *, key: Key | None = None, **options: Unpack[BlockOptions]) -> T:
        """Runs the function as a block, and retries it after a conflict. Returns its result after the commit."""
        return run(self.databases, partial(completed, work), Options(**options), key)

    def session(self, maker: sessionmaker[S]) -> S:
        """Returns the current block's session of this sessionmaker."""
        return cast(S, require_block().session(maker))

    def on_commit(self, hook: Callable[[], object]) -> None:
        """Registers a function that runs after the current block has committed in all databases."""
        check_blocking(hook)
        on_commit(partial(completed, hook))

    def outcome(self, receipt: str) -> str:
        """Asks whether a transaction has committed. Returns `unknown` if no gateway answers within 10 s."""
        return self.databases.outcome(receipt)

    def once(self, session: Session, key: Key, work: Callable[[], T]) -> T:
        """Runs the function and commits the session. If the key has a result already, returns that instead."""
        return keys.once(self.databases, blocking_session(session), key, partial(completed, work))

    def call(self, session: Session | None = None) -> Call:
        """Returns a context manager for one request to a service, which joins the session's or block's transaction."""
        return begin_call(session)

    def join(
        self, context: str, work: Callable[[], T], reply: MutableMapping[str, str], **options: Unpack[JoinOptions]
    ) -> T:
        """Runs the function in a caller's transaction.

        The headers to send with the response are added to `reply`, even if the function raises.
        """
        return join(Transaction(self.databases, Options(**options), context), partial(completed, work), reply)


def check_blocking(function: object) -> None:
    kinds = inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction
    if any(is_kind(function) for is_kind in kinds):
        raise Refused(UNFINISHED)


def completed[T](work: Callable[[], T]) -> T:
    result = work()
    if inspect.iscoroutine(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise Refused(UNFINISHED)
    return result


def require_block() -> Transaction:
    transaction = current.get()
    if transaction is None:
        raise Refused("there is no block here: call this inside a function that has @pactum.atomic()")
    return transaction


def begin_call(session: Any) -> Call:
    return Call(require_block() if session is None else shared_transaction(blocking_session(session)))


def on_commit(hook: Callable[[], object]) -> None:
    transaction = require_block()
    transaction.check()
    if transaction.is_joined:
        transaction.refuse("a called service never learns the outcome, so it cannot have hooks: use the outbox")
    transaction.hooks.append(hook)


def run[T](databases: Databases, work: Callable[[], T], options: Options, key: Key | None) -> T:
    if outer := current.get():
        if key:
            outer.refuse("only the outermost block can have an idempotency key")
        if outer.databases is not databases:
            outer.refuse("a nested block must use the same Pactum object as the block around it")
        if options.isolation not in (None, outer.options.isolation):
            outer.refuse("set the isolation level on the outermost block, or on the middleware of a called service")
        with Savepoint(outer):
            return work()

    note_changes()
    retries, pause_max = DEFAULT_RETRIES if options.retries is None else options.retries, 0.01
    while True:
        transaction = Transaction(databases, options)
        try:
            with inside(transaction):
                return run_once(transaction, work, key)
        except OutcomeUnknown:
            transaction.is_over = True

            # Close the connections and sessions without a session rollback. A rollback would tell the after_rollback
            # listeners that nothing has committed, which may be wrong.
            ending.close_branches(transaction)
            ending.close_sessions(transaction)
            raise
        except BaseException as error:
            # Look at the recorded failure first, because the application may have wrapped a conflict in its own
            # exception.
            cause = transaction.failure or error
            ending.roll_back(transaction)
            if not isinstance(error, Exception) or retries <= 0 or not is_conflict(cause):
                raise
            if transaction.has_outside_changes:
                raise Aborted(UNREPEATABLE) from error
            level = logging.WARNING if options.retries is None else logging.INFO
            logger.log(level, "%s runs again after a conflict; with retries=0 it would fail", options.name or "a block")

        databases.sleep(random.uniform(0, pause_max))
        retries, pause_max = retries - 1, min(2 * pause_max, 1)


def run_once[T](transaction: Transaction, work: Callable[[], T], key: Key | None) -> T:
    if key and (stored := keys.claim(transaction, key)) is not None:
        ending.roll_back(transaction)
        return cast(T, json.loads(stored))

    result = work()
    warn_of_unsaved_changes(transaction)
    load_result(transaction, result)
    if key:
        transaction.flush()
        keys.store(next(iter(transaction.branches.values())).connection, key, result)
    ending.Commit(transaction).run()
    return result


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

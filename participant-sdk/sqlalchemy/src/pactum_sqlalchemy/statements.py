"""Event listeners that run around each statement.

When a transaction switches to another database, they wait until that database shows the commits that the transaction
may have seen elsewhere. They also refuse work that would bypass the current transaction.
"""

from contextlib import suppress
from functools import cache
from typing import Any

from sqlalchemy import Connection, Engine, event
from sqlalchemy.engine import ExceptionContext
from sqlalchemy.exc import UnboundExecutionError
from sqlalchemy.orm import Session, object_mapper
from sqlalchemy.sql.expression import ReleaseSavepointClause, RollbackToSavepointClause, SavepointClause

from . import internals, mysql
from .branches import OWNER, TURN
from .engines import gateways
from .errors import Aborted, Refused, is_conflict
from .sessions import ServiceLink, link_of
from .transactions import Transaction, current

LONE_SAVEPOINT = "connection.begin_nested() covers only one database: use session.begin_nested()"
SAVEPOINT_CLAUSES = (SavepointClause, ReleaseSavepointClause, RollbackToSavepointClause)


@cache
def listen() -> None:
    """Registers the listeners once. They are set on the classes, since a sessionmaker may get its engine later."""
    event.listen(Engine, "before_cursor_execute", before_statement)
    event.listen(Engine, "after_cursor_execute", after_statement)
    event.listen(Engine, "handle_error", after_error)
    event.listen(Engine, "rollback", mysql.before_rollback)
    event.listen(Session, "before_attach", before_attach)
    internals.after_connection(lend)


def lend(session: Session, connection: Connection) -> Connection:
    return link.lend(connection) if isinstance(link := link_of(session), ServiceLink) else connection


def refuse_bypass(engine: Engine) -> None:
    """Refuses work that a called service does outside of its caller's transaction."""
    transaction = current.get()
    if not transaction or transaction.databases.is_independent(engine):
        return
    if transaction.databases.covers(engine):
        transaction.check()
        transaction.refuse("another session or connection would commit alone: use a new session of commit_together()")
    # A SELECT can write too, in a function or a WITH.
    if not transaction.is_over:
        transaction.refuse(
            f"a statement in {engine.url} would commit alone: add that engine to the binds of your session, "
            "or list it in independent="
        )


def before_attach(session: Session, instance: object) -> None:
    if current.get() and not isinstance(link_of(session), ServiceLink):
        with suppress(UnboundExecutionError):
            refuse_bypass(session.get_bind(object_mapper(instance)).engine)


def clause_of(context: Any) -> object:
    return getattr(context.compiled, "statement", None)


def is_select(context: Any) -> bool:
    return context is not None and bool(getattr(clause_of(context), "is_select", False))


def before_statement(connection: Connection, _cursor: Any, _sql: str, _values: Any, context: Any, _many: bool) -> None:
    if context is None or OWNER not in context.execution_options:
        return refuse_bypass(connection.engine)
    transaction: Transaction | None = context.execution_options[OWNER]
    if transaction is None:
        return
    if not transaction.is_joined:
        refuse_bypass(connection.engine)
    if not transaction.is_watched():
        return

    branch, clause = transaction.branches[connection.engine], clause_of(context)
    if branch.running:
        transaction.refuse("a session runs one statement at a time: wait for each before you send the next")

    # Set `branch.running` before checking the transaction. Another thread that ends the transaction at the same time
    # then either sees the running statement, or makes the check fail.
    branch.running = context
    try:
        if not isinstance(clause, RollbackToSavepointClause):
            transaction.check()
        if not branch.is_open():
            raise Aborted("the transaction has aborted: one of its connections was rolled back or lost")
        is_due = branch.needs_turn or transaction.has_cursor
        if is_due and not isinstance(clause, SAVEPOINT_CLAUSES):
            branch.needs_turn = False
            branch.ask(TURN)
    except BaseException as error:
        branch.running = None
        transaction.doom(error)
        raise


def after_statement(connection: Connection, _cursor: Any, _sql: str, _values: Any, context: Any, _many: bool) -> None:
    note_end(connection, context)


def after_error(error: ExceptionContext) -> None:
    if error.engine and mysql.is_mysql(error.engine) and gateways.get(error.engine.pool):
        mysql.note_state(error.original_exception)
    if error.connection and (transaction := error.connection.get_execution_options().get(OWNER)):
        context = error.execution_context
        is_savepoint = context is not None and isinstance(clause_of(context), SAVEPOINT_CLAUSES)
        if transaction.is_watched() and (is_savepoint or is_conflict(error.original_exception)):
            transaction.doom(error.sqlalchemy_exception or error.original_exception)
        branch = transaction.branches[error.connection.engine]
        if isinstance(branch, mysql.MysqlBranch) and is_conflict(error.original_exception):
            branch.conflict = error.original_exception
        note_end(error.connection, context)


def note_end(connection: Connection, context: Any) -> None:
    transaction: Transaction | None = context and context.execution_options.get(OWNER)
    if transaction is None:
        return

    branch = transaction.branches[connection.engine]
    if context.execution_options.get("stream_results"):
        transaction.has_cursor = branch.has_cursor = True
    clause = clause_of(context)
    if isinstance(clause, SavepointClause):
        branch.lone_savepoints[clause.ident] = False
    elif isinstance(clause, ReleaseSavepointClause | RollbackToSavepointClause):
        if branch.lone_savepoints.pop(clause.ident, False) and isinstance(clause, RollbackToSavepointClause):
            transaction.doom(Refused(LONE_SAVEPOINT))
    elif not isinstance(clause, SavepointClause):
        transaction.note_work(branch)
        branch.may_have_written |= not is_select(context)
    if branch.running is context:
        branch.running = None

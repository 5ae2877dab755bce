"""The sessions of a *block*, which is a function that runs in one transaction.

The sessions use the transaction's connection to each database, and cannot commit or roll back by themselves.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import cache
from typing import TYPE_CHECKING, Any, cast

from sqlalchemy import Connection, Engine, event
from sqlalchemy.orm import Session, SessionTransaction, make_transient, make_transient_to_detached, sessionmaker

from .errors import Aborted
from .savepoints import Savepoint

if TYPE_CHECKING:
    from .transactions import Transaction

# `expire_on_commit` is off because the session closes with its block, so expired objects could never be reloaded.
SETTINGS: dict[str, Any] = {"join_transaction_mode": "rollback_only", "expire_on_commit": False, "twophase": False}


@dataclass
class Level:
    """A session's transaction or savepoint, and the objects that were flushed in it."""

    native: SessionTransaction
    inserted: list[object] = field(default_factory=list)
    deleted: list[object] = field(default_factory=list)
    needs_restoring: bool = False


class Levels:
    """Keeps a session's stack of savepoints in step with the transaction's nested blocks."""

    def __init__(self, session: Session, transaction: Transaction) -> None:
        self.session, self.transaction = session, transaction
        self.connections: list[Connection] = []
        self.is_setting_savepoint = self.is_restoring = False
        self.stack = [Level(Session.begin(session))]
        for _ in transaction.savepoints:
            self.push()

    def push(self) -> None:
        self.stack.append(Level(Session.begin(self.session, nested=True)))
        for connection in self.connections:
            self.set_savepoints(connection)

    def set_savepoints(self, connection: Connection) -> None:
        """Sets the session's savepoints on this connection now.

        SQLAlchemy would set them only at the session's next statement, so they would not cover statements that use the
        connection directly.
        """
        self.is_setting_savepoint = True
        try:
            self.session.connection(bind_arguments={"bind": connection})
        finally:
            self.is_setting_savepoint = False

    def release(self) -> None:
        """Releases the innermost savepoint.

        This avoids `SessionTransaction.commit()`, which calls the after_commit listeners even for a savepoint.
        """
        for connection in self.connections:
            if savepoint := connection.get_nested_transaction():
                savepoint.commit()

        self.stack[-1].native.close()
        level, parent = self.stack.pop(), self.stack[-1]
        parent.inserted += level.inserted
        parent.deleted += level.deleted
        parent.needs_restoring = True

    def roll_back(self) -> None:
        level = self.stack[-1]
        # Do not call SQLAlchemy's rollback if one of the connections is no longer in its transaction, because
        # SQLAlchemy would then emit a warning.
        has_ended = level.native.is_active and not all(each.in_transaction() for each in self.connections)
        level.needs_restoring |= has_ended

        try:
            self.restore_objects()
            if has_ended:
                self.transaction.doom(Aborted("one of the transaction's connections was rolled back"))
                level.native.close()
                self.session.dispatch.after_rollback(self.session)
                self.session.dispatch.after_soft_rollback(self.session, level.native)
            else:
                level.native.rollback()
        finally:
            self.stack.pop()

    def note_attached(self, instance: object) -> None:
        if not self.is_restoring and self.session.is_modified(instance):
            self.transaction.has_outside_changes = True

    def restore_objects(self) -> None:
        """Resets the inserted and deleted objects of the innermost savepoint or transaction, as a rollback does.

        SQLAlchemy cannot do this itself for objects of a savepoint that we ended with `close()`, since it forgets them.
        """
        level = self.stack[-1]
        if not level.needs_restoring:
            return
        level.needs_restoring = False

        for instance in level.inserted + level.deleted:
            make_transient(instance)
        inserted = set(map(id, level.inserted))
        restored = [instance for instance in level.deleted if id(instance) not in inserted]
        for instance in restored:
            make_transient_to_detached(instance)

        self.is_restoring = True
        try:
            self.session.add_all(restored)
        finally:
            self.is_restoring = False
        self.session.expire_all()


class BlockSession(Session):
    """A mixin for the application's session class, so that the class's own methods and listeners stay in effect."""

    pactum: Levels

    def get_bind(self, *arguments: Any, **options: Any) -> Engine | Connection:
        bind = super().get_bind(*arguments, **options)
        transaction = self.pactum.transaction
        if not transaction.databases.can_wait() or transaction.databases.is_independent(bind.engine):
            return bind

        connection = transaction.branch(bind).connection
        if connection not in self.pactum.connections:
            if any(connection in other.pactum.connections for other in transaction.sessions):
                transaction.refuse("two sessionmakers share an engine: use only one of them in a block")
            self.pactum.connections.append(connection)
            with transaction.essential():
                self.pactum.set_savepoints(connection)
        return connection

    def connection(self, bind_arguments: Any = None, execution_options: Any = None) -> Connection:
        """Applies the options to the branch. SQLAlchemy would ignore them, since `get_bind` has connected already."""
        if execution_options:
            bind = (bind_arguments or {}).get("bind") or super().get_bind(**bind_arguments or {})
            if not self.pactum.transaction.databases.is_independent(bind.engine):
                self.pactum.transaction.branch(bind, execution_options)
                execution_options = None
        return super().connection(bind_arguments, execution_options)

    def begin(self, nested: bool = False) -> SessionTransaction:
        """Begins a nested block, which covers all databases."""
        return cast(SessionTransaction, Savepoint(self.pactum.transaction))

    def commit(self) -> None:
        self.pactum.transaction.refuse(
            "the block commits when its function returns: remove session.commit(), or call session.flush() instead"
        )

    def rollback(self) -> None:
        self.pactum.transaction.refuse(
            "session.rollback() cannot end a block: raise an exception, or use session.begin_nested() to undo a part"
        )

    def close(self) -> None:
        """Leaves the session open until the block ends, so that a helper's `with` statement loses no work."""


@cache
def block_class(base: type[Session]) -> type[BlockSession]:
    mixed = type(base.__name__, (BlockSession, base), {})
    event.listen(mixed, "pending_to_persistent", lambda session, row: session.pactum.stack[-1].inserted.append(row))
    event.listen(mixed, "persistent_to_deleted", lambda session, row: session.pactum.stack[-1].deleted.append(row))
    event.listen(mixed, "detached_to_persistent", lambda session, row: session.pactum.note_attached(row))
    # After a failed flush, SQLAlchemy rolls back by itself, without calling `Levels.roll_back`. So restore the
    # session's objects from this event too.
    event.listen(mixed, "after_rollback", lambda session: session.pactum.restore_objects())
    return mixed


def new_session(factory: Any, **options: Any) -> BlockSession:
    """Creates a session for a block. `factory` is a sessionmaker or a session class."""
    if isinstance(factory, sessionmaker):
        return new_session(factory.class_, **(factory.kw | options))
    return block_class(factory)(**(options | SETTINGS))

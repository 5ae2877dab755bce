"""The private parts of SQLAlchemy that this package uses. They are the same in SQLAlchemy 2.0 and 2.1.

No public event comes before a session takes a connection, between its last flush and its COMMIT, or before a wait in a
pool. If a later version renames one of these parts, an AttributeError comes before anything commits. If it bypasses a
replaced method of a session, the listeners in sessions.py raise `Refused`.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import wraps
from typing import Any

from sqlalchemy import Connection, Engine, QueuePool
from sqlalchemy.orm import Session, SessionTransaction
from sqlalchemy.util.queue import Empty

from .errors import AFTER_COMMIT

ExecutionOptions = Mapping[str, Any]


class PoolQueue:
    """The queue in which a full pool's callers wait for an *entry*, which holds a connection."""

    def __init__(self, pool: QueuePool, take: Callable[[PoolQueue, float | None], Any]) -> None:
        """Makes the pool call `take` where it would wait."""
        self.get, self.give_back, self.spare = pool._pool.get, pool._return_conn, pool.recreate()
        vars(pool._pool)["get"] = lambda block, timeout=None: take(self, timeout) if block else self.get(False)

        # The spare pool is a copy without a limit. An entry knows its pool, and returns there.
        self.keep_spare = self.spare._return_conn
        self.spare._max_overflow = min(self.spare._max_overflow, -1)
        vars(self.spare)["_return_conn"] = self.return_spare

    def try_get(self, block: bool, timeout: float | None = None) -> Any:
        with suppress(Empty):
            return self.get(block, timeout)

    def take_spare(self) -> Any:
        try:
            return self.spare._do_get()
        finally:
            self.close_unused_spares()  # Opening one may have failed, or was cancelled.

    def return_spare(self, entry: Any) -> None:
        self.keep_spare(entry)
        self.close_unused_spares()

    def close_unused_spares(self) -> None:
        if self.spare.checkedout() <= 0:
            self.spare.dispose()


def supply_connections(
    native: SessionTransaction, supply: Callable[[Engine | Connection, ExecutionOptions], Connection | None], mode: str
) -> None:
    """Makes a session's transaction ask `supply` for each new connection. After None, the session connects itself.

    The session joins a supplied connection's transaction in the `join_transaction_mode` `mode`.
    """
    connect, settings = native._connection_for_bind, vars(native.session)

    def connection_for_bind(bind: Engine | Connection, execution_options: Any) -> Connection:
        if bind in native._connections or not native.is_active:
            return connect(bind, execution_options)
        supplied = supply(bind, {**settings.get("execution_options", {}), **(execution_options or {})})
        if supplied is None:
            return connect(bind, execution_options)

        # The options are applied already. An isolation level could not be applied again in the open transaction.
        before = {name: settings.get(name, {}) for name in ("join_transaction_mode", "execution_options")}
        settings.update(join_transaction_mode=mode, execution_options={})
        try:
            return connect(supplied, None)
        finally:
            settings.update(before)

    vars(native)["_connection_for_bind"] = connection_for_bind


class _View(Connection):
    """Another object for the same connection, which shows who sends a statement."""

    __slots__ = ("before", "real")
    before: Callable[[], None]
    real: Connection

    def execute(self, *args: Any, **kwargs: Any) -> Any:
        self.before()
        return self.real.execute(*args, **kwargs)

    def scalar(self, *args: Any, **kwargs: Any) -> Any:
        self.before()
        return self.real.scalar(*args, **kwargs)

    def exec_driver_sql(self, *args: Any, **kwargs: Any) -> Any:
        self.before()
        return self.real.exec_driver_sql(*args, **kwargs)


def view_of(connection: Connection, before: Callable[[], None]) -> Connection:
    """Returns an object with the connection's state, which calls `before` ahead of each statement."""
    view = object.__new__(_View)
    view.__dict__, view.before, view.real = vars(connection), before, connection
    return view


def after_connection(change: Callable[[Session, Connection], Connection]) -> None:
    """Passes each result of `session.connection()` through `change`."""
    connection = Session.connection

    @wraps(connection)
    def changed(session: Session, *args: Any, **kwargs: Any) -> Connection:
        return change(session, connection(session, *args, **kwargs))

    Session.connection = changed  # type: ignore[method-assign, assignment]


def take_back(native: SessionTransaction, connection: Connection) -> None:
    """Makes a session's transaction forget a supplied connection, so that it does not roll back there later."""
    native._connections.pop(connection, None)
    native._connections.pop(connection.engine, None)


def after_last_flush(native: SessionTransaction, step: Callable[[], object]) -> None:
    """Runs `step` in the commit, after the before_commit listeners and the flush.

    If `step` raises, the session accepts only a rollback, as after a failed COMMIT. It returns whether a database has
    committed.
    """
    commit = native.commit

    def commit_with_step(**options: bool) -> None:
        native._prepare_impl()
        has_committed = step()
        try:
            commit(**options)
        except Exception as error:
            if has_committed and not native.nested:
                setattr(error, AFTER_COMMIT, True)
            raise

    vars(native)["commit"] = commit_with_step

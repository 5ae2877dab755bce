"""The private parts of SQLAlchemy that this package uses. They are the same in SQLAlchemy 2.0 and 2.1.

No public event comes before a session takes a connection, or between its last flush and its COMMIT. If a later version
renames one of these parts, the session raises an AttributeError before anything commits.
"""

from collections.abc import Callable, Mapping
from typing import Any

from sqlalchemy import Connection, Engine, QueuePool
from sqlalchemy.orm import SessionTransaction

from .errors import AFTER_COMMIT

ExecutionOptions = Mapping[str, Any]


def connections_max(pool: QueuePool) -> int:
    """Returns the number of connections that the pool may open, or 0 if it has no limit."""
    return 0 if pool._max_overflow < 0 else pool.size() + pool._max_overflow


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


def take_back(native: SessionTransaction, connection: Connection) -> None:
    """Makes a session's transaction forget a supplied connection, so that it does not roll back there later."""
    native._connections.pop(connection, None)
    native._connections.pop(connection.engine, None)


def after_last_flush(native: SessionTransaction, step: Callable[[], object]) -> None:
    """Runs `step` in the commit, after the before_commit listeners and the flush.

    If `step` raises, the session accepts only a rollback, as after a failed COMMIT.
    """
    commit = native.commit

    def commit_with_step(**options: bool) -> None:
        native._prepare_impl()
        step()
        try:
            commit(**options)
        except Exception as error:
            if not native.nested:
                setattr(error, AFTER_COMMIT, True)
            raise

    vars(native)["commit"] = commit_with_step

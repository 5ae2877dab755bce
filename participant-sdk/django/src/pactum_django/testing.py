"""Test databases have no gateway, and nothing is prepared there. This finds what PREPARE TRANSACTION would refuse."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.base.creation import BaseDatabaseCreation

from . import gateway

#: A key in the settings of a database that the test runner has made.
IS_FOR_TESTS = "_PACTUM_FOR_TESTS"

#: Before a commit, the server shows a NOTIFY or LISTEN only in this trace. It includes those of triggers.
TRACE = "SET trace_notify = on; SET client_min_messages = debug1"
_TRACED = "Async_Notify(", "Async_Listen(", "Async_Unlisten"

#: They are counted in a setting, so that a rollback to a savepoint undoes the count too.
_NOTIFIED = "coalesce(nullif(current_setting('pactum_django.notified', true), '')::int, 0)"

_OBSTACLES = f"""
SELECT {_NOTIFIED} + (SELECT count(*) FROM pg_cursors WHERE is_holdable AND creation_time >= now())
     + (SELECT count(*) FROM pg_locks JOIN pg_class ON oid = relation
        WHERE pid = pg_backend_pid() AND (relpersistence = 't' OR relkind = 'f'))"""

REFUSAL = (
    "In production the transaction of {!r} is prepared. PostgreSQL cannot PREPARE one that has used NOTIFY, LISTEN, a "
    "temporary or foreign table, or a cursor WITH HOLD. For a job queue, set PACTUM_JOB_QUEUE."
)


class Creation(BaseDatabaseCreation):
    """No gateway knows a test database, so its connections lead to the server."""

    def create_test_db(self, *args: Any, **kwargs: Any) -> str:
        self._leave_gateway()
        return super().create_test_db(*args, **kwargs)

    def set_as_test_mirror(self, primary_settings_dict: Any) -> None:
        self._leave_gateway()
        super().set_as_test_mirror(primary_settings_dict)

    def setup_worker_connection(self, _worker_id: int) -> None:
        self.connection.settings_dict[IS_FOR_TESTS] = True
        super().setup_worker_connection(_worker_id)

    def _leave_gateway(self) -> None:
        self.connection.settings_dict[IS_FOR_TESTS] = True
        self.connection.close()
        if close_pool := getattr(self.connection, "close_pool", None):
            close_pool()


@contextmanager
def counting_notifications(database: BaseDatabaseWrapper) -> Iterator[None]:
    """Surrounds a statement. psycopg 2 keeps notices in a list, and psycopg 3 passes them to handlers."""
    connection = database.connection
    if not hasattr(connection, "notices"):
        notices = connection.notices = []
        connection.add_notice_handler(lambda notice: notices.append(notice.message_primary))
    try:
        yield
    finally:
        others = [text for text in connection.notices if not any(each in text for each in _TRACED)]
        if others != connection.notices and gateway.status(database) == gateway.Status.OPEN:
            gateway.run(database, f"SELECT set_config('pactum_django.notified', ({_NOTIFIED} + 1)::text, true)")
        connection.notices[:] = others[-50:]


def obstacles(database: BaseDatabaseWrapper) -> int:
    return int(gateway.run(database, _OBSTACLES)) if database.vendor == "postgresql" else 0

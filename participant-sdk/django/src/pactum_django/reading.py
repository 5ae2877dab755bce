"""One database's part of a snapshot.

It uses the program's connection, so the settings of the session apply, and a pool needs no more connections. Only a new
transaction can import a snapshot. One that is open and has only read, as that of a request, is therefore ended, and
begun again afterwards. At READ COMMITTED the program gets the same rows.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any
from weakref import WeakSet

from django.db import Error, OperationalError, transaction
from django.db.transaction import TransactionManagementError

from . import foreign, gateway, statements
from .backend import BEGINNING, PactumMixin, Work
from .gateway import Status

ADVICE = "Take the snapshot before that, or outside of the transaction (for a view: non_atomic_requests)."

#: What a connection knows about the program's blocks.
_STATE = "shared in_atomic_block commit_on_exit atomic_blocks savepoint_ids run_on_commit _opened work".split()

#: A setting that lasts as long as the snapshot's transaction.
_MARK = "pactum_django.snapshot"

_OBSTACLE = """
SELECT CASE WHEN pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL THEN 'has written'
            WHEN EXISTS (SELECT FROM pg_catalog.pg_cursors WHERE name <> '' AND NOT is_holdable)
            THEN 'has an open iterator'
            WHEN %s AND pg_catalog.current_setting('transaction_isolation') IN ('repeatable read', 'serializable')
            THEN 'has read at a level above READ COMMITTED' ELSE '' END"""


def check_can_pause(database: PactumMixin) -> None:
    """Raises if the program's transaction has something that its end would commit or lose."""
    database.check_can_share()
    if len(database.atomic_blocks) == database.test_blocks:
        return
    obstacle = "has run more than plain reads of the ORM" if database.work == Work.MORE else ""
    if database.closed_in_transaction:
        obstacle = "has lost its connection"
    if not obstacle and database.vendor == "postgresql" and database.connection and not database.test_blocks:
        if not database.autocommit and gateway.status(database) != Status.IDLE:
            obstacle = gateway.run(database, _OBSTACLE, database.work == Work.READS)
    if obstacle:
        raise TransactionManagementError(f"The open transaction of {database.alias!r} {obstacle}. {ADVICE}")


class Reading:
    def __init__(self, database: PactumMixin) -> None:
        self.database = database
        gateway.refuse_mysql(database, "Snapshots")
        self._is_postgres = database.vendor == "postgresql"
        self.is_closed = False
        #: Those of `iterator()`. To close one later would fail the transaction that is open then.
        self.cursors: WeakSet[Any] = WeakSet()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Connects, and puts one atomic block in the place of the program's."""
        database = self.database
        kept = {name: getattr(database, name) for name in _STATE}
        of_test = database.atomic_blocks[: database.test_blocks]
        was_open = database.connection is not None and not database.autocommit
        shared = database.shared
        names = [each.savepoints.get(database, BEGINNING) for each in shared.levels] if shared else [*database._opened]
        try:
            database.shared, database.in_atomic_block = None, False
            if not was_open:
                database.set_autocommit(False, force_begin_transaction_with_broken_autocommit=True)
            # A TestCase has its rows only in its transaction.
            nested_in = None
            if of_test or not self._is_postgres:
                with database.own_savepoints():
                    nested_in = database.savepoint()
            try:
                if was_open and not nested_in:
                    self.begin_again(after=database.commit)  # A rollback would undo a SET.
                database.in_atomic_block = database.commit_on_exit = True
                database.atomic_blocks = [*of_test, transaction.atomic(database.alias)]
                database.savepoint_ids, database.run_on_commit, database._opened = [], [], {}
                database.reading = self
                yield
            finally:
                database.reading, database.in_atomic_block, database.needs_rollback = None, False, False
                self._end(was_open, nested_in, [name for name in dict.fromkeys(names) if name != BEGINNING])
        finally:
            vars(database).update(kept)

    def begin_again(self, after: Callable[[], None]) -> None:
        """Makes the calls of Django between two atomic blocks, since a backend may set up each transaction in them."""
        database = self.database
        with foreign.replaced(database, {"reading": None, "in_atomic_block": False, "run_on_commit": []}):
            after()
            database.set_autocommit(True)
            database.set_autocommit(False)

    def _end(self, was_open: bool, nested_in: str | None, savepoints: list[str]) -> None:
        database = self.database
        for cursor in list(self.cursors):
            with suppress(Error), database.wrap_database_errors:
                cursor.close()
        try:
            if not self._is_postgres:
                gateway.run(database, "PRAGMA query_only = off")
            if not was_open:
                database.rollback()
                database.set_autocommit(True)
            elif nested_in:
                with database.own_savepoints():
                    database.savepoint_rollback(nested_in)
                    database.savepoint_commit(nested_in)
            else:
                self.begin_again(after=database.rollback)
                # The driver begins a transaction before any statement.
                gateway.run(database, "SHOW transaction_isolation")
                with database.own_savepoints():
                    for name in savepoints:
                        # The program's blocks know these names, and `savepoint()` would choose others.
                        database._savepoint(name)  # type: ignore[attr-defined]
        except BaseException as error:
            # The program's transaction must fail, and not go on with a new connection.
            (database.connection if was_open else database).close()
            if not isinstance(error, Error):
                raise

    def begin(self, exported: str | None) -> None:
        """Tests have no exported snapshot."""
        database = self.database
        if not self._is_postgres:
            gateway.run(database, "PRAGMA query_only = on")
            return
        level = "" if database.test_blocks else "ISOLATION LEVEL REPEATABLE READ "
        gateway.run(database, f"SET TRANSACTION {level}READ ONLY")
        if exported is not None:
            # The server binds no parameter here.
            if not re.fullmatch("[0-9A-F-]+", exported):
                raise OperationalError(f"The gateway has returned {exported!r}, which is no id of a snapshot.")
            gateway.run(database, f"SET TRANSACTION SNAPSHOT '{exported}'")
        gateway.run(database, f"SELECT pg_catalog.set_config('{_MARK}', 'on', true)")

    def check(self, sql: str = "") -> None:
        """The program is about to run this statement."""
        status = gateway.status(self.database)
        if self.is_closed or status == Status.LOST:
            raise OperationalError(f"The connection {self.database.alias!r} was closed or lost inside the snapshot.")
        if status == Status.IDLE:
            raise self._ended()
        if statements.ends_transaction(sql):
            raise TransactionManagementError("COMMIT and ROLLBACK are not allowed inside a snapshot.")

    def check_at_end(self) -> None:
        """Through the driver, the program may have begun another transaction."""
        self.check()
        if self._is_postgres and gateway.status(self.database) == Status.OPEN:
            if gateway.run(self.database, f"SELECT pg_catalog.current_setting('{_MARK}', true)") != "on":
                raise self._ended()

    def _ended(self) -> TransactionManagementError:
        return TransactionManagementError(f"The program has ended the snapshot of {self.database.alias!r}.")

"""The mixin that adds Pactum to one of Django's database backends.

Inside a *shared transaction*, which spans several databases (see `shared.py`), the mixin hands Django's atomic blocks
over to that transaction. Outside of one, it only connects to the gateway instead of the server, and applies the waiting
rule before statements.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, nullcontext
from enum import Enum, auto
from functools import cache
from typing import TYPE_CHECKING, Any

from asgiref.local import Local
from django.db import DEFAULT_DB_ALIAS, Error, transaction
from django.db.backends.base.base import NO_DB_ALIAS, BaseDatabaseWrapper

from . import gateway, statements, tenants, testing
from .config import independent
from .errors import Aborted, as_database_errors, is_conflict
from .foreign import replaced
from .testing import IS_FOR_TESTS
from .waiting import name_at_gateway, program

if TYPE_CHECKING:
    from .reading import Reading
    from .shared import SharedTransaction

#: The prefix of the names of a shared transaction's levels, one for each atomic block. Django treats these names as
#: savepoints, but they are not sent to any server.
PREFIX = "pactum_"
#: A pseudo savepoint that stands for the beginning of the local transaction.
BEGINNING = f"{PREFIX}beginning"

#: An `on_commit` hook as Django stores it: the savepoints whose rollback drops the hook, the function, and whether its
#: errors are only logged.
Hook = tuple[set[Any], Callable[[], object], bool]

#: A counter whose values (*ticks*) put the savepoints and hooks of all connections into one order.
_ticks = itertools.count()


# The state of the current thread. It has the same scope as Django's connections.
thread = Local(thread_critical=True)


def current() -> SharedTransaction | None:
    return getattr(thread, "shared", None)


def in_snapshot() -> bool:
    return getattr(thread, "in_snapshot", False)


class Work(Enum):
    """What the program has run so far in its transaction on one database: nothing, only reads, or more."""

    NONE = auto()
    READS = auto()
    MORE = auto()


def tick_of(hook: Hook) -> int:
    return next((each for each in hook[0] if isinstance(each, int)), 0)


@cache
def _joining(usual: Any) -> type:
    """Returns a subclass of the cursor class `usual` in which all ways to run a statement join the transaction.

    Django's `execute_wrapper` covers only `execute` and `executemany`, so the other methods are wrapped here.
    """

    def method(name: str) -> property:
        def get(cursor: Any) -> Any:
            cursor.db.before_statement(name)
            cursor.db.after_statement()
            cursor.db.may_have_written = True
            if cursor.db.is_behind and cursor.db.autocommit:
                raise program.refusal()
            return getattr(usual, name).__get__(cursor) if hasattr(usual, name) else getattr(cursor.cursor, name)

        return property(get)

    return type(usual.__name__, (usual,), {name: method(name) for name in statements.UNWRAPPED})


class PactumMixin(BaseDatabaseWrapper):
    """Adds Pactum to a backend for PostgreSQL or MySQL, such as PostGIS. List it before its `DatabaseWrapper`.

    During a shared transaction, each connection appears to Django to be inside an atomic block already. So Django asks
    for a savepoint for each of the program's blocks, and the mixin passes these requests to the shared transaction.
    That transaction commits when its outermost savepoint is released.
    """

    shared: SharedTransaction | None = None
    reading: Reading | None = None
    work = Work.NONE
    #: The locks, and the obstacles to a PREPARE, that a `TestCase`'s transaction had before the program's transaction
    #: began inside it.
    locks_before = obstacles_before = 0
    #: At MySQL, whether `pactum.enter` was sent. Only `pactum.commit` or `pactum.roll_back` ends the transaction then.
    is_entered = False
    #: At MySQL, whether a statement of its transaction looks like a write. The server cannot be asked for that.
    may_have_written = False
    #: Whether this connection applies the waiting rule before its statements.
    _waits = False
    _runs_own_statements = False
    atomic_blocks: list[transaction.Atomic]
    run_on_commit: list[Any]
    rollback_exc: Exception | None

    def __init__(self, settings_dict: dict[str, Any], alias: str = DEFAULT_DB_ALIAS) -> None:
        # Turn health checks on. A gateway that is shutting down closes the connection during this check, and Django
        # then opens a new one.
        settings_dict["CONN_HEALTH_CHECKS"] = True
        self.creation_class = type("DatabaseCreation", (testing.Creation, self.creation_class), {})
        super().__init__(settings_dict, alias)
        self.execute_wrappers.append(self._execute)
        #: The beginning and the savepoints of this connection's own transaction, with the tick at which each was
        #: opened.
        self._opened: dict[str, int] = {}
        #: The shared transaction that has just ended. It is set when the outermost block is released, and cleared when
        #: Django calls `set_autocommit` as the last step of that block.
        self._ended: SharedTransaction | None = None

    @property
    def test_blocks(self) -> int:
        """How many atomic blocks a `TestCase` has opened."""
        return sum(getattr(block, "_from_testcase", False) for block in self.atomic_blocks)

    @property
    def is_for_tests(self) -> bool:
        return IS_FOR_TESTS in self.settings_dict or self.test_blocks > 0

    @property
    def is_behind(self) -> bool:
        return self._waits and program.behind is not None

    @property
    def _has_gateway(self) -> bool:
        given = self.settings_dict
        return self.vendor in gateway.PORTS and IS_FOR_TESTS not in given and given["NAME"] is not None

    @property
    def _is_traced(self) -> bool:
        return self.vendor == "postgresql" and IS_FOR_TESTS in self.settings_dict

    def get_connection_params(self) -> dict[str, Any]:
        params = super().get_connection_params()
        if not self._has_gateway:
            return params
        address = {"host": "127.0.0.1", "port": gateway.PORTS[self.vendor], **self.settings_dict.get("GATEWAY", {})}
        if self.vendor == "postgresql":
            return {**params, "hostaddr": "", **address}
        # With the host "localhost", the driver would take the server's own socket.
        address |= {"host": "127.0.0.1" if address["host"] == "localhost" else address["host"]}
        params |= {**address, "port": int(address["port"])}
        return {name: value for name, value in params.items() if name not in ("unix_socket", "dbname")}

    def get_new_connection(self, conn_params: Any) -> Any:
        try:
            return super().get_new_connection(conn_params)
        except self.Database.OperationalError as error:  # type: ignore[attr-defined]
            if self._has_gateway and error.args:
                hint = f"The ENGINE of {self.alias!r} connects to `pactum gateway`: see its GATEWAY."
                error.args = (*error.args[:-1], f"{error.args[-1]}\n{hint}")
            raise

    # The methods below are called by the shared transaction.

    def check_can_share(self) -> None:
        self.validate_no_broken_transaction()
        if (
            not self.settings_dict["AUTOCOMMIT"]
            or self.connection
            and not self.autocommit
            and not (self.in_atomic_block and self.commit_on_exit)
        ):
            raise transaction.TransactionManagementError(
                f"pactum_django needs autocommit, which is off for {self.alias!r}."
            )

    def share(self, shared: SharedTransaction) -> dict[str, int]:
        """Makes this connection a member of a shared transaction, without connecting to the database.

        This inserts an atomic block around the program's blocks. Returns the savepoints that the program already has
        open, with their ticks.
        """
        opened, of_test = dict(self._opened), self.test_blocks
        if len(self.atomic_blocks) == of_test:
            self.work = Work.NONE

        if of_test:
            of_program = self.savepoint_ids[of_test - 1 :]
            opened = dict(itertools.dropwhile(lambda item: item[0] not in of_program, opened.items()))
        elif self.in_atomic_block:
            self.savepoint_ids.insert(0, BEGINNING)
        else:
            opened, self.in_atomic_block, self.commit_on_exit = {}, True, True

        self.atomic_blocks.insert(of_test, transaction.atomic(self.alias))
        self.shared, self.rollback_exc = shared, None
        return opened

    def unshare(self) -> None:
        self.shared = None
        if of_test := self.test_blocks:
            del self.atomic_blocks[of_test]
        else:
            self.in_atomic_block, self.atomic_blocks, self.savepoint_ids, self.run_on_commit = False, [], [], []

    @contextmanager
    def unshared(self) -> Iterator[None]:
        """Temporarily hides all atomic blocks from Django.

        Django connects, begins and rolls back only while it believes that no atomic block is open.
        """
        kept = self.shared, self.atomic_blocks, self.savepoint_ids, self.run_on_commit
        self.shared, self.atomic_blocks, self.savepoint_ids, self.run_on_commit = None, [], [], []
        self.in_atomic_block = False
        try:
            yield
        finally:
            self.shared, self.atomic_blocks, self.savepoint_ids, self.run_on_commit = kept
            self.in_atomic_block = True

    @contextmanager
    def own_savepoints(self, are_counted: bool = False) -> Iterator[None]:
        """Makes the savepoint methods act on this database alone, without counting as the program's work.

        Pactum calls these methods instead of sending their SQL itself. A rollback undoes a SET, and a backend that
        caches a setting, such as the schema of a tenant, learns of the rollback only through these methods.
        """
        # Skip Django's health check, whose failure would close the connection in the middle of its transaction.
        state: dict[str, object] = {
            "shared": None,
            "in_atomic_block": True,
            "health_check_done": True,
            "_opened": {},
            "_runs_own_statements": True,
        }
        # Hide the statements from assertNumQueries, unless a plain atomic block would have sent them too.
        if not are_counted:
            state["make_debug_cursor"] = self.make_cursor
        with replaced(self, state), as_database_errors(), self.wrap_database_errors:
            yield

    def begin_in_test(self) -> None:
        """Notes the state of a `TestCase`'s transaction when the program's transaction begins inside it."""
        if self.vendor == "postgresql":
            self.locks_before, self.obstacles_before = gateway.locks(self), testing.obstacles(self)

    def before_statement(self, sql: str) -> None:
        if self.reading:
            self.reading.check(sql)

        is_first = self.work == Work.NONE and not self.test_blocks
        sets_level = is_first and statements.sets_level(sql)
        if self.shared and is_first:
            self.shared.open(self)
            if self.vendor != "mysql" and (sets_level or self.shared.branches.has_joined(self)):
                self.shared.release_savepoints(self)
        if sets_level:
            return
        # Catch up before joining the shared transaction, because the join takes the snapshot.
        self._wait()
        if self.shared:
            self.shared.open(self)
            self.shared.branches.before_statement(self, sql)
            self.shared.announce(self, sql)

        if not self.autocommit and self.work != Work.MORE and not statements.is_savepoint_of_django(sql):
            self.work = Work.READS if statements.leaves_nothing(sql) else Work.MORE

    def after_statement(self) -> None:
        """Notes for the waiting rule that the program has used this database.

        A failed statement counts too, because its error can reveal a row. An error from a lost connection cannot.
        """
        if self._waits and self.connection and gateway.status(self) != gateway.Status.LOST:
            program.has_used(name_at_gateway(self))

    def _wait(self) -> None:
        if self._waits and self.connection:
            # While it connects, its statements do not see `self.shared`.
            shared = current()
            program.turn_to(self, begins=self.work == Work.NONE, waits=not shared or shared.has_waiting_rule)

    # The methods below are called by Django.

    def connect(self) -> None:
        if self.reading:
            raise transaction.TransactionManagementError(f"A new connection {self.alias!r} would leave the snapshot.")
        self._waits = self._has_gateway and self.alias not in (*independent(), NO_DB_ALIAS)
        self.is_entered = False
        super().connect()
        if self._waits and self.autocommit:
            gateway.check_version(self)
        elif self._is_traced and self.autocommit:
            gateway.run(self, testing.TRACE)

    def temporary_connection(self) -> Any:
        # Connect first. If Django had to open the connection here, it would close it again afterwards.
        if self.shared:
            self.ensure_connection()
        return super().temporary_connection()

    def commit(self) -> None:
        if self.is_behind and gateway.has_written(self):
            raise program.refusal()
        super().commit()

    def _commit(self) -> None:
        if self.is_entered:
            return self._end_branch("commit")
        super()._commit()  # type: ignore[misc]

    def _rollback(self) -> None:
        if self.is_entered:
            return self._end_branch("roll_back")
        super()._rollback()  # type: ignore[misc]

    def _end_branch(self, function: str) -> None:
        gateway.run(self, f"SELECT pactum.{function}()")
        self.is_entered = False

    def chunked_cursor(self) -> Any:
        cursor: Any = super().chunked_cursor()
        if self.reading:
            self.reading.cursors.add(cursor)
        fetch = cursor.fetchmany

        # Apply the waiting rule to each fetch, because each chunk of a `select_for_update` takes new locks.
        def fetch_in_turn(*args: Any, **kwargs: Any) -> Any:
            self._wait()
            self.after_statement()
            return fetch(*args, **kwargs)

        cursor.fetchmany = fetch_in_turn
        return cursor

    def ensure_connection(self) -> None:
        if not self.shared and (shared := current()) and self.alias not in (*shared.aliases, NO_DB_ALIAS):
            raise transaction.TransactionManagementError(
                f"Database {self.alias!r} was added inside the transaction, and cannot join it."
            )
        # Do not reopen a database whose shared transaction has failed. The statement that follows is refused instead.
        if self.shared and not (self.shared.branches.failure and self in self.shared.branches.begun):
            self.shared.open(self)
        super().ensure_connection()

    def make_cursor(self, cursor: Any) -> Any:
        usual: Any = type(super().make_cursor(cursor))
        return _joining(usual)(cursor, self)

    def make_debug_cursor(self, cursor: Any) -> Any:
        usual: Any = type(super().make_debug_cursor(cursor))
        return _joining(usual)(cursor, self)

    def _execute(self, execute: Callable[..., Any], sql: Any, values: Any, many: bool, context: Any) -> Any:
        if self._runs_own_statements:
            return execute(sql, values, many, context)

        text = statements.text(sql, self.connection)
        # Consume a generator now. It may query another database, which must not happen while the driver has locked this
        # connection.
        if many and isinstance(values, Iterable):
            values = list(values)

        try:
            self.before_statement(text)
            needs_block = self.autocommit and self.is_behind and gateway.status(self) == gateway.Status.IDLE
            if needs_block and statements.ends_transaction(text):
                raise program.refusal()
            with (
                # Catch-up failed. Open a transaction, so that `commit()` can refuse a write.
                transaction.atomic(self.alias) if needs_block else nullcontext(),
                testing.counting_notifications(self) if self._is_traced and self.connection else nullcontext(),
            ):
                if self.vendor == "mysql" and not self.may_have_written:
                    self.may_have_written = statements.may_write(text)
                result = execute(sql, values, many, context)
        except Error as error:
            # MySQL has then rolled back the whole local transaction, and not only to a savepoint.
            if self.shared and self.vendor == "mysql" and is_conflict(error):
                self.shared.branches.fail(error)
            if self.shared and statements.only_unlocks(text):
                self.shared.branches.unlocks.append((self, text, values))
            raise
        finally:
            self.after_statement()

        if self.shared:
            self.shared.branches.has_run(self, getattr(context["cursor"], "statusmessage", None) or "")
        return result

    def get_autocommit(self) -> bool:
        return not self.shared and super().get_autocommit()

    def set_autocommit(self, autocommit: bool, force_begin_transaction_with_broken_autocommit: bool = False) -> None:
        ended, self._ended = self._ended, None
        if ended and ended.unreported:
            raise ended.unreported
        if ended:
            # The shared transaction has already restored autocommit. Django would connect in order to do that again,
            # and could report an error although the transaction has committed.
            return

        super().set_autocommit(autocommit, force_begin_transaction_with_broken_autocommit)
        self.work, self.locks_before, self.obstacles_before = Work.NONE, 0, 0
        self.may_have_written = False
        self._opened = {} if autocommit else {BEGINNING: next(_ticks)}

    def rollback(self) -> None:
        super().rollback()
        tenants.forget_schema(self)

    def savepoint(self) -> str | None:
        if self.shared:
            return self.shared.savepoint(self)
        if len(self.atomic_blocks) == self.test_blocks > 0 and not self._runs_own_statements:
            self.work = Work.NONE
            self.begin_in_test()
        if name := super().savepoint():
            self._opened[name] = next(_ticks)
        return name

    def savepoint_rollback(self, sid: str) -> None:
        if self.shared:
            self.shared.roll_back_to(self, sid)
        elif not str(sid).startswith(PREFIX):
            super().savepoint_rollback(sid)
            tenants.forget_schema(self)
            self._forget_after(sid)

    def savepoint_commit(self, sid: str) -> None:
        if shared := self.shared:
            try:
                shared.release(self, sid)
            finally:
                self._ended = None if self.in_atomic_block else shared
        elif not str(sid).startswith(PREFIX):
            super().savepoint_commit(sid)
        self._forget_after(sid)
        self._opened.pop(sid, None)

    def clean_savepoints(self) -> None:
        # Do not reset Django's savepoint counter in a shared transaction, whose levels need unique savepoint names.
        if not self.shared:
            super().clean_savepoints()

    def _forget_after(self, sid: str) -> None:
        while sid in self._opened and next(reversed(self._opened)) != sid:
            self._opened.popitem()

    @property
    def needs_rollback(self) -> bool:
        return self.shared.needs_rollback if self.shared else self._needs_rollback

    @needs_rollback.setter
    def needs_rollback(self, value: bool) -> None:
        if self.shared:
            self.shared.needed_rollback, self.shared.needs_rollback = self.shared.needs_rollback, value
        else:
            self._needs_rollback = value

    def set_rollback(self, rollback: bool) -> None:
        if self.shared:
            self.shared.needs_rollback = self.shared.is_rollback_asked = rollback
        else:
            super().set_rollback(rollback)

    def on_commit(self, func: Callable[[], object], robust: bool = False) -> None:
        if self.shared:
            self.shared.branches.check_hooks_can_run()
        super().on_commit(func, robust)
        if self.in_atomic_block:
            self.run_on_commit[-1][0].update([next(_ticks)], self.shared.levels if self.shared else ())

    def close_if_unusable_or_obsolete(self) -> None:
        program.between_jobs()
        super().close_if_unusable_or_obsolete()

    def close(self) -> None:
        if self.reading:
            self.reading.is_closed = True
            return
        if not self.shared:
            return super().close()
        if self in self.shared.branches.begun or self.test_blocks:
            self.shared.branches.fail(Aborted(f"The connection {self.alias!r} was closed inside the transaction."))
        else:
            with self.unshared():
                super().close()

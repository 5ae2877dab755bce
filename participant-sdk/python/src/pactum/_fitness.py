"""Checks whether a database that this process has registered can still take part in transactions.

A restart or a new setting may have broken the database since it was registered with the coordinators. A check runs only
when an operator asks for the status. It uses a new connection, because an open one keeps working after its login was
revoked, and does not pick up changed defaults of its role. It runs in another thread, so that a slow login does not
delay the answer.
"""

from __future__ import annotations

import contextlib
import threading
import time
from concurrent.futures import Future, wait
from typing import TYPE_CHECKING

import psycopg

from ._control import HookError, ask
from ._log import log
from ._postgres import Postgres
from ._threads import Threads
from .errors import Refused

if TYPE_CHECKING:
    from typing_extensions import LiteralString

#: For how many seconds a check's result is reused: `TRUSTED` normally, and `DOUBTED` if the check found a problem or
#: the server has changed. The Rust SDK has the same values.
TRUSTED, DOUBTED = 15.0, 1.0
#: How many seconds a status request waits for the check. The result of a slower check answers the next request.
_WAIT = 0.5
#: A database is unusable if all of its slots for prepared transactions have been occupied for this many seconds.
SLOTS_HELD_MAX = 10.0

_SLOTS: LiteralString = """
SELECT current_setting('max_prepared_transactions')::int, count(*) FROM pg_catalog.pg_prepared_xacts
 WHERE prepared <= clock_timestamp() - make_interval(secs => %s)"""


class Fitness:
    def __init__(self, database: Postgres, threads: Threads) -> None:
        self._database, self._threads = database, threads
        self._lock = threading.Lock()
        self._problem = ""
        self._checking: Future[None] | None = None
        self._checked_at = time.monotonic()
        #: Identifies the database server that the SDK's connections reached at the last check. The value changes when
        #: the server restarts.
        self._place = database.own.place

    def problem(self) -> str:
        """Returns why the database cannot take part, or an empty string if it can.

        The reason comes from the latest check, or from branches that keep failing.
        """
        with self._lock:
            if (self._checking is None or self._checking.done()) and self._is_due():
                self._checking = self._threads.submit(self._check)
            checking = self._checking

        if checking is not None:
            wait([checking], _WAIT)
        return self._problem or self._database._availability.failures.problem()

    def _is_due(self) -> bool:
        is_doubtful = self._problem or self._place != self._database.own.place
        return time.monotonic() - self._checked_at >= (DOUBTED if is_doubtful else TRUSTED)

    def _check(self) -> None:
        try:
            self._apply_rules()
            if self._problem:
                # The problem is fixed. Forget the failures of branches that it has caused, so that they are no longer
                # reported.
                self._database._availability.failures.clear()
            self._problem = ""
        except psycopg.OperationalError as error:
            log.debug("database %s could not be checked: %s", self._database.name, error)
        except (psycopg.Error, HookError, Refused) as error:
            self._problem = str(error)
        finally:
            self._checked_at, self._place = time.monotonic(), self._database.own.place

    def _apply_rules(self) -> None:
        """Repeats the checks of the database's registration, and makes two more.

        These are that the tables for one-phase commit are usable, and that a slot for prepared transactions is free.
        The registration omits them, because a database that cannot register cannot finish its prepared branches.
        """
        with contextlib.closing(self._database.own.try_login()) as connection:
            self._database.apply_rules(connection)
            self._database._markers.ensure_still_usable(connection)
            ((room, held),) = ask(connection, _SLOTS, [SLOTS_HELD_MAX])

        if held >= room:
            raise HookError(
                f"all {room} slots of max_prepared_transactions stay in use: end the transactions in "
                "pg_prepared_xacts (`pactum branch list` shows those of Pactum), or raise the setting"
            )

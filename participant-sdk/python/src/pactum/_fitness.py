"""Whether an attached database can still take part. A restart or a new setting may have broken it since its check.

Only the question of an operator starts a check. That uses a new connection, since an open one notices neither a revoked
login nor a new default of its role. It runs in another thread, so that a slow login does not delay the answer.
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

#: How long a passed check holds, and how long a doubtful one does. These times are those of the Rust SDK.
TRUSTED, DOUBTED = 15.0, 1.0
#: How long a question waits for the check. A slower one counts for the next question.
_WAIT = 0.5
#: A database cannot take part if transactions have held all of its slots for prepared transactions for so long.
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
        #: Where the connections led at the last check. A restart of the server changes that.
        self._place = database.own.place

    def problem(self) -> str:
        """Why the database cannot take part, according to the newest check or its failed branches. Empty if it can."""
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
                # The cured problem explains the failures, so they must not outlast it.
                self._database._availability.failures.clear()
            self._problem = ""
        except psycopg.OperationalError as error:
            log.debug("database %s could not be checked: %s", self._database.name, error)
        except (psycopg.Error, HookError, Refused) as error:
            self._problem = str(error)
        finally:
            self._checked_at, self._place = time.monotonic(), self._database.own.place

    def _apply_rules(self) -> None:
        """Those of the attach, and those that must not keep a database from ending its prepared branches."""
        with contextlib.closing(self._database.own.try_login()) as connection:
            self._database.apply_rules(connection)
            self._database._markers.ensure_still_usable(connection)
            ((room, held),) = ask(connection, _SLOTS, [SLOTS_HELD_MAX])

        if held >= room:
            raise HookError(
                f"all {room} slots of max_prepared_transactions stay in use: end the transactions in "
                "pg_prepared_xacts (`pactum branch list` shows those of Pactum), or raise the setting"
            )

"""Decides whether a registered database can still take part in transactions, as `fitness.rs` does in the Rust SDK.

A database is fit only with a fresh proof: a probe must have passed lately. A probe runs only when
an operator's tool asks. It logs in again, because an open connection outlasts a revoked login and changed defaults.
"""

from __future__ import annotations

import contextlib
import threading
import time
from concurrent.futures import Future, wait

from psycopg import sql

from ._control import HookError, ask
from ._postgres import Postgres
from ._threads import Threads
from .errors import Refused

#: The seconds between two probes: `TRUSTED` normally, and `DOUBTED` after a problem. A proof lasts twice `TRUSTED`.
TRUSTED, DOUBTED = 15.0, 1.0
#: How many seconds a status request waits for a probe: usually, and if it has neither a proof nor a problem.
_WAIT, _WAIT_MAX = 0.5, 10.0

#: The lock keeps trial branches from piling up if their prepares hang, as they do without a synchronous standby.
_TRIAL = (
    sql.SQL("BEGIN; SET LOCAL lock_timeout = '5s'; SELECT pg_advisory_xact_lock(hashtextextended('pactum-probe', 0))"),
    sql.SQL("PREPARE TRANSACTION {}"),
    sql.SQL("ROLLBACK PREPARED {}"),
)


class Fitness:
    def __init__(self, database: Postgres, threads: Threads) -> None:
        self._database, self._threads = database, threads
        self._lock = threading.Lock()
        #: The rule that the database has broken at the latest probe, or else why that probe has failed.
        self._refusal = self._error = ""
        self._probing: Future[None] | None = None
        self._ended = self._passed = time.monotonic()

    def problem(self, trial_name: str) -> str:
        """Returns why the database cannot take part, or an empty string if it can."""
        failures, is_doubted = self._database._availability.failures, self._refusal or self._error
        with self._lock:
            is_due = time.monotonic() - self._ended >= (DOUBTED if is_doubted else TRUSTED)
            if is_due and (self._probing is None or self._probing.done()):
                self._probing = self._threads.submit(self._judge, trial_name)

        has_proof = time.monotonic() - self._passed < 2 * TRUSTED
        if self._probing is not None:
            wait([self._probing], _WAIT if has_proof or is_doubted else _WAIT_MAX)
        return self._refusal or ("" if has_proof else self._error) or failures.problem()

    def _judge(self, trial_name: str) -> None:
        try:
            self._probe(trial_name)
            if self._refusal or self._error:
                # The cured problem has probably caused the failures of branches too.
                self._database._availability.failures.clear()
            self._refusal, self._error, self._passed = "", "", time.monotonic()
        except (HookError, Refused) as refusal:
            self._refusal = str(refusal)
        except Exception as error:
            self._refusal, self._error = "", f"a trial transaction on a new connection has failed: {error}"
        self._ended = time.monotonic()

    def _probe(self, trial_name: str) -> None:
        with contextlib.closing(self._database.own.log_in()) as connection:
            self._database.apply_rules(connection)
            self._database._markers.ensure_still_usable(connection)

            # Real commits are the better proof, and they may need all slots for prepared transactions.
            if trial_name and time.monotonic() - self._database._availability.failures.last_commit >= TRUSTED:
                for statement in _TRIAL:
                    ask(connection, statement.format(trial_name))

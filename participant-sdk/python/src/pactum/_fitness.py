"""Decides whether a registered database can still take part in transactions, as `fitness.rs` does in the Rust SDK.

A database is fit only with a fresh proof: a probe must have passed lately. Probes run on a timer once somebody
has asked. A probe logs in again, because an open connection outlasts a revoked login and changed defaults.
"""

from __future__ import annotations

import contextlib
import time
from concurrent.futures import Future
from typing import TYPE_CHECKING

from ._control import SYNCHRONOUS, HookError, ask
from ._threads import Threads
from .errors import Refused

if TYPE_CHECKING:
    from ._postgres import Postgres

#: The seconds between two probes: `TRUSTED` normally, and `DOUBTED` after a problem. A proof lasts twice `TRUSTED`.
TRUSTED, DOUBTED = 15.0, 1.0

#: Young prepared transactions may take all slots for a moment under load.
_HAS_NO_SLOT = """SELECT count(*) >= current_setting('max_prepared_transactions')::int
    FROM pg_catalog.pg_prepared_xacts WHERE prepared < now() - interval '5 s'"""
#: With this message, a commit waits for the disk and the standbys. The lock keeps such commits from piling up.
_TRIAL = """true), pg_catalog.pg_logical_emit_message(true, 'pactum', 'probe')
    WHERE pg_try_advisory_xact_lock(hashtextextended('pactum-probe', 0))"""


class Fitness:
    def __init__(self, database: Postgres, threads: Threads) -> None:
        self._database, self._threads = database, threads
        #: The rule that the database has broken at the latest probe, or else why that probe could not tell.
        self._refusal = self._error = ""
        self._probing: Future[None] | None = None
        self._passed, self._next_at = time.monotonic(), float("inf")

    def start(self) -> None:
        if self._next_at == float("inf"):
            self.trust()
            self._next_at = 0

    def trust(self) -> None:
        """Begins anew, as if a probe had just passed."""
        self._refusal, self._error, self._passed = "", "", time.monotonic()

    def problem(self) -> str:
        """Returns why the database cannot take part, or an empty string if it can."""
        has_proof = time.monotonic() - self._passed < 2 * TRUSTED
        return self._refusal or ("" if has_proof else self._error)

    def tick(self) -> None:
        """Starts a probe if one is due. Only the thread of the pings calls this."""
        if time.monotonic() >= self._next_at and (self._probing is None or self._probing.done()):
            self._probing = self._threads.submit(self._judge)

    def _judge(self) -> None:
        try:
            self._probe()
            self.trust()
        except (HookError, Refused) as refusal:
            self._refusal = str(refusal)
        except Exception as error:
            self._refusal, self._error = "", f"a trial commit on a new connection has failed: {error}"
        self._next_at = time.monotonic() + (DOUBTED if self._refusal or self._error else TRUSTED)

    def _probe(self) -> None:
        with contextlib.closing(self._database.own.log_in()) as connection:
            self._database.apply_rules(connection)
            self._database._markers.ensure_still_usable(connection)
            if ask(connection, _HAS_NO_SLOT) == [(True,)]:
                raise HookError("old prepared transactions take all slots of max_prepared_transactions")
            if not ask(connection, "SELECT " + SYNCHRONOUS + _TRIAL):
                raise TimeoutError("an earlier one has not ended: check the disk and the synchronous standbys")

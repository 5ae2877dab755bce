"""Pings one database or store. When it has been away for the patience, this tells the requests and all coordinators.

A server that is full, or refuses our login, is not away. A kept connection may be dead while the server is well, so
only a failed login counts.
"""

from __future__ import annotations

import time
from abc import ABC, abstractmethod
from concurrent.futures import Future, wait
from typing import TYPE_CHECKING

import psycopg

from ._availability import PING_USUAL
from ._channel import short
from ._control import HookError
from ._log import log
from ._threads import Threads
from .v1.outages_pb2 import ReportOutageRequest, ReportOutageResponse

if TYPE_CHECKING:
    from ._participant import Participant, Resource
    from ._postgres import Postgres
    from ._store_resource import StoreResource

#: The pause after an answer, and after a refused login, which the server logs.
_INTERVAL, _AFTER_REFUSAL = 0.5, 5.0
#: The shortest pause after a failed ping. However many requests ask, a server that is starting is not flooded.
_RETRY_MIN = 0.02
#: The patience is counted in steps. If this process is paused, it loses one step, and does not blame the database.
_STEP = 0.1
#: After how many steps coordinators are reminded of an outage.
_REPORT_STEPS = 10
#: How long a login may take. psycopg allows no less.
_LOGIN_WAIT = 2

_NO_ANSWER = "it does not answer"


class Pinger(ABC):
    def __init__(self, participant: Participant, database: Resource) -> None:
        self._participant, self._database, self._state = participant, database, database._availability
        self._threads = Threads(16, "pactum-ping")
        self._problem = _NO_ANSWER
        self._probe_began = 0.0

    def run(self) -> None:
        """Runs until the participant stops."""
        try:
            while not self._participant.stopping.wait(_INTERVAL):
                try:
                    pinging = self._threads.submit(self._ping_until_answered)
                except RuntimeError:  # The system has no thread to give, or the program exits.
                    continue
                self._watch(pinging)
        finally:
            self._state.outage = ""
        self._threads.close(0)

    def _watch(self, pinging: Future[None]) -> None:
        state, name = self._state, self._database.name
        steps = report_at = 0
        while not wait([pinging], _STEP).done:
            if self._participant.stopping.is_set():
                return
            steps += 1
            state.is_silent |= time.monotonic() - self._probe_began > PING_USUAL
            if steps * _STEP >= self._participant.patience() and steps >= report_at:
                self._declare()
                report_at = steps + _REPORT_STEPS

        # Requests wait until the coordinators know, which would abort their branches otherwise.
        state.is_silent = False
        if state.outage:
            self._report("")
            state.outage = ""
            log.info("database %s is back", name)

    def _declare(self) -> None:
        outage = f"{self._database.name} is down: {self._problem}"
        if not self._state.outage:
            log.warning("requests that need it fail at once, because %s", outage)
        self._state.outage, self._state.is_pool_away = outage, True

        # The report comes first, so that no coordinator waits for the database when these transactions abort.
        self._report(self._problem)
        for use in self._state.uses():
            use.cut(outage)

    def _report(self, problem: str) -> None:
        """A coordinator that misses a report waits for the database, or forgets the outage by itself."""
        participant = self._participant
        request = ReportOutageRequest(instance=participant.instance, resource=self._database.name, problem=problem)
        call = "ReportOutage", request, ReportOutageResponse, PING_USUAL, "OutagesService"
        targets = [target for target in participant.attached_targets() if target.patience]
        wait([self._threads.submit(target.call, *call) for target in targets], PING_USUAL)

    def _ping_until_answered(self) -> None:
        state, self._problem = self._state, _NO_ANSWER
        head_start, failed_before = PING_USUAL, state.failed_pings
        while not self._kept_answers(head_start) and not self._participant.stopping.is_set():
            self._probe_began = time.monotonic()
            if (problem := self._probe()) is None:
                break
            self._problem, head_start = problem, 0
            state.is_silent = time.monotonic() - self._probe_began > PING_USUAL
            state.failed_pings += 1

            if not state.is_silent:
                time.sleep(_RETRY_MIN)
                state.ping_wanted.wait(_INTERVAL / 4)
                state.ping_wanted.clear()

        if state.failed_pings > failed_before:
            # The outage explains the failed logins, so they must not outlast it.
            state.failures.clear()

    def _kept_answers(self, seconds: float) -> bool:
        """Whether a kept connection answers, which saves the probe."""
        return False

    @abstractmethod
    def _probe(self) -> str | None:
        """Returns the problem, if the resource is away."""


class StorePinger(Pinger):
    _database: StoreResource

    def _probe(self) -> str | None:
        try:
            self._database.contents()
        except HookError as error:
            return short(error).partition("\n")[0]
        return None


class PostgresPinger(Pinger):
    _database: Postgres

    def __init__(self, participant: Participant, database: Postgres) -> None:
        super().__init__(participant, database)
        #: The ping on a kept connection. It may outlast a login, so that a slow server does not cost the connection.
        self._kept: Future[bool] | None = None
        self._refused_until = 0.0

    def _kept_answers(self, seconds: float) -> bool:
        kept = self._kept = self._kept or self._threads.submit(self._database.own.ping)
        if not wait([kept], seconds).done:
            return False
        self._kept = None
        return kept.result()

    def _probe(self) -> str | None:
        """Logs in."""
        own = self._database.own
        if self._probe_began < self._refused_until:
            return None

        try:
            psycopg.connect(own.conninfo(), connect_timeout=_LOGIN_WAIT).close()
        except psycopg.errors.ConnectionTimeout:
            return _NO_ANSWER
        except psycopg.OperationalError as error:
            # A failed login has no SQLSTATE. libpq's own ping can tell, but may stop all threads while it waits.
            is_prompt = time.monotonic() - self._probe_began < PING_USUAL
            if own.is_down() if is_prompt else "FATAL" not in str(error):
                return short(error).partition("\n")[0]
            self._refused_until = time.monotonic() + _AFTER_REFUSAL
        return None

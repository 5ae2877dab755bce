"""Pings one database or store, and declares an outage when the pings keep failing.

The outage begins once pings have failed for the patience, which is the time for which requests wait. Requests and all
coordinators are then told. A server that has no free connection, or refuses our login, has answered and is not down. An
idle connection may be dead while the server is healthy, so a ping counts as failed only if a new connection fails too.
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
from ._reports import cannot_take_part, failures_of, report
from ._threads import Threads
from .v1.outages_pb2 import ReportOutageRequest, ReportOutageResponse

if TYPE_CHECKING:
    from ._participant import Participant, Resource
    from ._postgres import Postgres
    from ._store_resource import StoreResource

#: The seconds between two pings, and between two logins if the server refuses them. The second pause is longer, because
#: the server logs each refused login.
_INTERVAL, _AFTER_REFUSAL = 0.5, 5.0
#: The shortest pause after a failed ping, so that many waiting requests cannot flood a server that is starting.
_RETRY_MIN = 0.02
#: The length of a step in seconds. The time until an outage is declared is counted in steps, so a pause of this process
#: counts as only one step, and is not mistaken for an outage of the database.
_STEP = 0.1
#: During an outage, the report to the coordinators is repeated after this many steps of `_STEP` seconds.
_REPORT_STEPS = 10
#: How many seconds a login may take. This is the smallest timeout that psycopg allows.
_LOGIN_WAIT = 2

_NO_ANSWER = "it does not answer"


class Pinger(ABC):
    def __init__(self, participant: Participant, database: Resource) -> None:
        self._participant, self._database, self._state = participant, database, database._availability
        self._threads = Threads(16, "pactum-ping")
        self._fitness = participant.fitness.get(database.name)
        self._problem = _NO_ANSWER
        self._probe_began = 0.0

    def run(self) -> None:
        """Runs until the participant stops."""
        try:
            while not self._participant.stopping.wait(_INTERVAL):
                try:
                    self._report_problems()
                    pinging = self._threads.submit(self._ping_until_answered)
                except RuntimeError:  # The system has no thread to give, or the program exits.
                    continue
                self._watch(pinging)
        finally:
            self._state.outage = ""
        self._threads.close(0)

    def _report_problems(self) -> None:
        """Coordinators ask only one copy of a service for its problems, so the others speak up."""
        problems = failures_of(self._database)
        if self._fitness is not None:
            self._fitness.tick()
            if unfit := self._fitness.problem():
                problems.append(cannot_take_part(self._database, unfit))
        for target in self._participant.attached_targets() if problems else ():
            self._threads.submit(report, target, self._participant.instance, problems)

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
            for use in state.uses() if state.outage else ():
                use.cut(state.outage)

        # Tell the coordinators that the outage is over before letting requests through. A coordinator that still
        # believes in the outage would abort the requests' branches.
        state.is_silent = False
        if state.outage:
            self._report("")
            state.outage = ""
            log.info("database %s is back", name)

    def _declare(self) -> None:
        outage = f"{self._database.name} is down: {self._problem}"
        if not self._state.outage:
            log.warning("requests that need it fail at once, because %s (see the setting `patience`)", outage)
        self._state.outage, self._state.is_pool_away = outage, True

        # Report the outage before interrupting the requests, so that no coordinator waits for this database when their
        # transactions abort.
        self._report(self._problem)

    def _report(self, problem: str) -> None:
        """Tells all coordinators of an outage, or of its end if `problem` is empty.

        Lost reports do no harm. If the start of an outage is lost, the coordinator keeps waiting for the database. If
        its end is lost, the outage expires there.
        """
        participant = self._participant
        request = ReportOutageRequest(instance=participant.instance, resource=self._database.name, problem=problem)
        call = "ReportOutage", request, ReportOutageResponse, PING_USUAL, "OutagesService"
        targets = participant.attached_targets()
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

        if state.failed_pings > failed_before and self._fitness is not None:
            # The outage has failed the probes too, which must not be reported once it is over.
            self._fitness.trust()

    def _kept_answers(self, seconds: float) -> bool:
        """Whether an idle connection answers a ping within `seconds`. If it does, no new connection is tried."""
        return False

    @abstractmethod
    def _probe(self) -> str | None:
        """Contacts the resource. Returns the problem if the resource is down, and otherwise None."""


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
        #: The running ping on an idle connection. It is not cancelled when it is slow, because that would close the
        #: connection although the server may only be busy.
        self._kept: Future[bool] | None = None
        self._refused_until = 0.0

    def _kept_answers(self, seconds: float) -> bool:
        kept = self._kept = self._kept or self._threads.submit(self._database.own.ping)
        if not wait([kept], seconds).done:
            return False
        self._kept = None
        return kept.result()

    def _probe(self) -> str | None:
        """Probes the server by logging in."""
        own = self._database.own
        if self._probe_began < self._refused_until:
            return None

        try:
            psycopg.connect(own.conninfo(), connect_timeout=_LOGIN_WAIT).close()
        except psycopg.errors.ConnectionTimeout:
            return _NO_ANSWER
        except psycopg.OperationalError as error:
            # A failed login has no SQLSTATE that tells a refusal from a server that is down. libpq's own ping can tell,
            # but may block all Python threads while it waits. So use it only if the login has failed quickly.
            is_prompt = time.monotonic() - self._probe_began < PING_USUAL
            if own.is_down() if is_prompt else "FATAL" not in str(error):
                return short(error).partition("\n")[0]
            self._refused_until = time.monotonic() + _AFTER_REFUSAL
        return None

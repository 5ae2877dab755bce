"""A participant's stream to one coordinator."""

from __future__ import annotations

import logging
import queue
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future
from concurrent.futures import TimeoutError as FutureTimeout
from typing import TYPE_CHECKING, Any

import grpc
import psycopg

from ._channel import Target, jitter
from ._postgres import Postgres
from .errors import Aborted, PactumError, Refused
from .v1 import participants_pb2 as p
from .v1 import types_pb2 as types

if TYPE_CHECKING:
    from ._participant import Participant

log = logging.getLogger("pactum")

#: How long to wait for the coordinator of a transaction.
ENLIST_WAIT = 10.0
#: How long to try an address that another coordinator named.
FOLLOW_MAX = 60.0

_LOST = "the connection to the transaction's coordinator was lost"


class Stream:
    """Keeps a stream open to one coordinator."""

    def __init__(self, participant: Participant, target: Target, learned: bool) -> None:
        self.participant, self.target = participant, target
        #: Whether another coordinator named the address.
        self._learned = learned
        #: The coordinator's run, while the stream is open.
        self.incarnation = b""
        #: Why it was not open, the last time.
        self.problem = ""
        self._registered: set[str] = set()
        self._requests: queue.SimpleQueue[p.AttachRequest | None] = queue.SimpleQueue()
        self._responses: Any = None
        self._calls: dict[int, Future[None]] = {}
        self._last_call = 0
        self._lock = threading.Lock()

    def send(self, **message: Any) -> None:
        """Sends a message, or drops it if the stream has ended. The coordinator then asks again."""
        self._requests.put(p.AttachRequest(messages=[p.ParticipantMessage(**message)]))

    def end(self) -> None:
        """Ends the stream, so that it is opened again unless the participant is stopping."""
        self._requests.put(None)

    def enlist(self, id: types.TransactionId, branch: types.Branch, time_left: float) -> None:
        """Adds a branch to a transaction of this coordinator."""
        answer: Future[None] = Future()
        with self._lock:
            self._last_call += 1
            call_id = self._last_call
            self._calls[call_id] = answer
        if self.incarnation != id.incarnation:
            # It was lost since the caller looked, perhaps before this call was noted.
            raise Aborted(_LOST, can_retry=True)
        enlist = p.Enlist(call_id=call_id, id=id, branch=branch)
        enlist.time_left.FromMilliseconds(int(time_left * 1000))
        self.send(enlist=enlist)
        try:
            answer.result(ENLIST_WAIT)
        except FutureTimeout:
            raise Aborted("the transaction's coordinator did not answer", can_retry=True) from None

    def answered(self, answer: p.EnlistAnswer) -> None:
        """Passes on the answer to an enlistment."""
        with self._lock:
            call = self._calls.pop(answer.call_id, None)
        if call is not None and answer.HasField("error"):
            call.set_exception(Aborted(f"the work cannot join the transaction: {answer.error.message}"))
        elif call is not None:
            call.set_result(None)

    def add_missing(self, database: Postgres) -> None:
        """Attaches again if a database was left out and is back."""
        if self.incarnation and database.name not in self._registered:
            try:
                database.check()
            except (psycopg.Error, PactumError):
                return
            self.end()

    def run(self) -> None:
        """Attaches again and again, until the participant stops."""
        stopping, pause, attached = self.participant.stopping, 0.05, time.monotonic()
        while not stopping.is_set():
            began, superseded = time.monotonic(), False
            try:
                self._serve()
                problem = "the stream ended"
            except grpc.RpcError as error:
                problem = f"{error.code().name}: {error.details()}"
                superseded = error.code() == grpc.StatusCode.ALREADY_EXISTS
            except Exception as error:
                problem = str(error) or repr(error)
            finally:
                incarnation = self._detached()
            attached = time.monotonic() if incarnation else attached
            # If the coordinator still exists, another one names it again.
            given_up = superseded or time.monotonic() - attached > FOLLOW_MAX
            if stopping.is_set() or (self._learned and given_up):
                break
            if problem != self.problem:
                log.warning("%s: not attached to the coordinator, trying again: %s", self.target.address, problem)
                self.problem = problem
            pause = 0.05 if time.monotonic() - began > 5 else min(2.0, pause * 2)
            stopping.wait(2.0 if superseded else jitter(pause))
            if superseded and incarnation:
                self._wait_in_reserve(incarnation)
        with self.participant.changed:
            self.participant.streams.remove(self)
            self.participant.changed.notify_all()

    def _wait_in_reserve(self, incarnation: bytes) -> None:
        """Waits while another address leads to the same coordinator. The two would end each other's streams."""
        participant = self.participant

        def is_free() -> bool:
            return participant.stopping.is_set() or all(
                stream.incarnation != incarnation for stream in participant.streams
            )

        with participant.changed:
            participant.changed.wait_for(is_free)

    def _detached(self) -> bytes:
        """Notes that the stream has ended. Returns the incarnation that it led to, if it was open."""
        with self.participant.changed:
            incarnation, self.incarnation = self.incarnation, b""
            self.participant.changed.notify_all()
        with self._lock:
            calls, self._calls = self._calls, {}
        for call in calls.values():
            call.set_exception(Aborted(_LOST, can_retry=True))
        return incarnation

    def _hello(self) -> p.Hello:
        participant = self.participant
        features = [types.FEATURE_REFUSED]
        hello = p.Hello(instance=participant.instance, version="pactum for Python", features=features)
        with participant.changed:
            hello.committed.extend(participant.committed)
        hello.cluster = participant.cluster
        for database in participant.databases.values():
            try:
                identity, settings = database.check()
            except (psycopg.Error, PactumError) as error:
                log.warning("database %s takes no part for now: %s", database.name, error)
                continue
            hello.resources.add(resource=database.name, identity=identity, settings=settings)
        if not hello.resources:
            raise Refused("no database can be reached")
        return hello

    def _serve(self) -> None:
        hello = self._hello()
        self._registered = {registration.resource for registration in hello.resources}
        requests: queue.SimpleQueue[p.AttachRequest | None] = queue.SimpleQueue()
        requests.put(p.AttachRequest(messages=[p.ParticipantMessage(hello=hello)]))  # Before other threads send more.
        self._requests = requests
        if self.participant.stopping.is_set():
            return  # It may have called `end` for the queue before this one.
        batches: Iterator[p.AttachRequest] = iter(requests.get, None)
        with self.target.connect() as channel:
            try:
                for response in self.target.attach(channel, batches, p.AttachResponse):
                    for message in response.messages:
                        self.participant.receive(self, message)
            finally:
                requests.put(None)

"""A participant's stream to one coordinator."""

from __future__ import annotations

import contextlib
import queue
import threading
import time
from collections import deque
from collections.abc import Iterator
from concurrent.futures import Future
from concurrent.futures import TimeoutError as FutureTimeout
from functools import partial
from typing import TYPE_CHECKING, Any
from weakref import ref

import grpc
import psycopg

from ._channel import Target, describe, jitter
from ._control import HookError
from ._log import log
from ._postgres import _REPLACES_MAX
from ._process import process_name
from ._reports import cannot_take_part, report
from ._threads import is_done_within
from .errors import Aborted, PactumError, Refused
from .v1 import participants_pb2 as p
from .v1 import types_pb2 as types

if TYPE_CHECKING:
    from ._participant import Participant, Resource
    from ._work import Work


#: How long to wait for the coordinator of a transaction.
ENLIST_WAIT = 10.0
#: How long to try an address that another coordinator named.
FOLLOW_MAX = 60.0
#: The longest time for which a message is held back.
HOLD = 0.1
#: The most messages in a batch. It may have 1 MiB, and only an `Examined` can be large.
_BATCH_MAX = 64
#: The shortest and the longest pause before attaching again. These rules are those of the Rust SDK.
_PAUSE_MIN, _PAUSE_MAX = 0.05, 2.0
#: For so long after a stream is lost, a pause is at most so long. Open transactions abort after `participant_grace`.
_EARLY, _PAUSE_EARLY = 5.0, 0.25

_LOST = "the connection to the transaction's coordinator was lost"


class LateEnlistment:
    """A branch that the commit is sure to name, which enlists it too.

    It is enlisted earlier if it stays open for long, so that operators see it and an abort reaches it. It is also
    enlisted before a call, so that it keeps its place in the commit order.
    """

    def __init__(self, stream: Stream, id: types.TransactionId, branch: types.Branch, work: Work[Any]) -> None:
        self.due = time.monotonic() + HOLD
        self._stream = stream
        self._ask = partial(stream._ask_to_enlist, id, branch)
        self._work = ref(work)
        self._lock = threading.Lock()
        self._was_started = False
        self._answer: Future[None] | None = None

    def start(self) -> None:
        """Only the first call sends it."""
        with self._lock:
            work = self._work()
            if self._was_started or work is None or work.failure is not None:
                return
            self._was_started = True
            # Without a stream it is left to the commit, which finds out whether the coordinator still runs.
            with contextlib.suppress(Aborted):
                self._answer = self._ask(work.time_left)
                self._answer.add_done_callback(self._answered)

    async def settle(self, *, in_loop: bool) -> bool:
        """Enlists it now. Returns false if the message could not be sent, or may still be on its way."""
        self.start()
        answer = self._answer
        if answer is None:
            return not self._was_started
        if not answer.done() and not await is_done_within(answer, ENLIST_WAIT, in_loop=in_loop):
            return False
        error = answer.exception()
        return not (isinstance(error, Aborted) and error.can_retry)

    def _answered(self, answer: Future[None]) -> None:
        work = self._work()
        if work is not None and isinstance(error := answer.exception(), Aborted) and not error.can_retry:
            self._stream.participant.threads.submit(work.stop, str(error))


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
        #: When the coordinator first answered on the last stream.
        self._opened: float | None = None
        #: What the last Hello has said of each resource.
        self._registered: dict[str, p.Registration] = {}
        self._outbox: deque[p.ParticipantMessage] = deque()
        #: True to send what is in the outbox, and false to end the stream after that.
        self._orders: queue.SimpleQueue[bool] = queue.SimpleQueue()
        #: The branches that are enlisted if they are still open at a time.
        self._later: deque[LateEnlistment] = deque()
        self._calls: dict[int, Future[None]] = {}
        self._last_call = 0
        #: Cuts a long pause short, because the coordinator may be back.
        self.wanted = threading.Event()
        #: Clear while the coordinator may know this process, and has not been told that it stops.
        self.may_leave = threading.Event()
        self.may_leave.set()
        self._lock = threading.Lock()

    def send(self, **message: Any) -> None:
        """Sends a message, or drops it if the stream has ended. The coordinator then asks again."""
        self.hold(**message)
        self.flush()

    def hold(self, **message: Any) -> None:
        """Sends a message with the next `flush`, or after `HOLD`. A batch costs about as much as one message."""
        self._outbox.append(p.ParticipantMessage(**message))

    def flush(self) -> None:
        """Sends the messages that are held back."""
        if self._orders.empty():
            self._orders.put(True)

    def end(self) -> None:
        """Ends the stream, so that it is opened again unless the participant is stopping."""
        self._orders.put(False)
        self.wanted.set()

    def enlist(self, id: types.TransactionId, branch: types.Branch, time_left: float) -> None:
        """Adds a branch to a transaction of this coordinator."""
        try:
            self._ask_to_enlist(id, branch, time_left).result(ENLIST_WAIT)
        except FutureTimeout:
            raise Aborted("the transaction's coordinator did not answer", can_retry=True) from None

    def enlist_later(self, id: types.TransactionId, branch: types.Branch, work: Work[Any]) -> LateEnlistment:
        """For a branch of the process that has begun the transaction."""
        late = LateEnlistment(self, id, branch, work)
        self._later.append(late)
        return late

    def _enlist_due(self) -> None:
        while self._later and self._later[0].due <= time.monotonic():
            self._later.popleft().start()

    def _ask_to_enlist(self, id: types.TransactionId, branch: types.Branch, time_left: float) -> Future[None]:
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
        return answer

    def answered(self, answer: p.EnlistAnswer) -> None:
        """Passes on the answer to an enlistment."""
        with self._lock:
            call = self._calls.pop(answer.call_id, None)
        if call is not None and answer.HasField("error"):
            call.set_exception(Aborted(f"the work cannot join the transaction: {answer.error.message}"))
        elif call is not None:
            call.set_result(None)

    def add_missing(self, database: Resource) -> None:
        """Attaches again if a database was left out and is back."""
        if self.incarnation and database.name not in self._registered:
            try:
                database.check()
            except (psycopg.Error, HookError, PactumError) as error:
                report(self.target, self.participant.instance, [cannot_take_part(database, error)])
                return
            self.end()

    def renew(self, resource: str, identities: list[str]) -> None:
        """Attaches again if a resource has an identity of which the coordinator was not told."""
        told = self._registered.get(resource)
        if told is None or (told.identity == identities[0] and len(told.replaces) == _REPLACES_MAX):
            return  # It is not registered, or its registration has no room for more.
        if not {told.identity, *told.replaces}.issuperset(identities):
            self.end()

    def run(self) -> None:
        """Attaches again and again, until the participant stops."""
        stopping, pause, attached = self.participant.stopping, _PAUSE_MIN, time.monotonic()
        lost: float | None = None
        while not stopping.is_set():
            self._opened, superseded = None, False
            try:
                self._serve()
                problem = "the stream ended"
            except grpc.RpcError as error:
                problem = describe(error)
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
            now = time.monotonic()
            # The pause goes on growing if streams end each other, or end as soon as they are open.
            if lost is None or (self._opened is not None and now - self._opened >= _PAUSE_MAX and not superseded):
                pause, lost = _PAUSE_MIN, now
            stopping.wait(_PAUSE_MAX if superseded else jitter(min(pause, _PAUSE_EARLY)))
            if not superseded and now - lost >= _EARLY and pause > _PAUSE_EARLY:
                self.wanted.wait(jitter(pause - _PAUSE_EARLY))
            self.wanted.clear()
            pause = min(_PAUSE_MAX, pause * 2)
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
        self.may_leave.set()
        with self.participant.changed:
            incarnation, self.incarnation = self.incarnation, b""
            if incarnation:
                self.participant.note_loss(incarnation)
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
            for incarnation, gid in participant.committed:
                hello.committed.add(incarnation=incarnation, gid=gid)
        hello.cluster = participant.cluster

        problems = []
        for database in participant.databases.values():
            if database._availability.outage and database._availability.is_silent:
                # Its check would hang, and keep the other databases from attaching.
                problems.append(cannot_take_part(database, "it does not answer"))
                continue
            try:
                hello.resources.append(database.registration())
                hello.resources[-1].settings["process"] = process_name()
            except (psycopg.Error, HookError, PactumError) as error:
                log.warning("database %s takes no part for now: %s", database.name, error)
                problems.append(cannot_take_part(database, error))

        if not hello.resources:
            # Otherwise the scans report the databases that are left out.
            report(self.target, participant.instance, problems)
            raise Refused("no database can be reached")
        return hello

    def _serve(self) -> None:
        hello = self._hello()
        self._registered = {registration.resource: registration for registration in hello.resources}
        outbox, orders = self._outbox, self._orders = deque[p.ParticipantMessage](), queue.SimpleQueue[bool]()
        if self.participant.stopping.is_set():
            return  # It may have called `end` for the queue before this one.
        self.may_leave.clear()
        with self.target.connect() as channel:
            try:
                for response in self.target.attach(channel, self._batches(hello, outbox, orders), p.AttachResponse):
                    self._opened = self._opened or time.monotonic()
                    for message in response.messages:
                        self.participant.receive(self, message)
            finally:
                orders.put(False)

    def _batches(
        self, hello: p.Hello, outbox: deque[p.ParticipantMessage], orders: queue.SimpleQueue[bool]
    ) -> Iterator[p.AttachRequest]:
        """Runs in a thread of gRPC. What is added while one batch is sent becomes the next."""
        leaving = p.ParticipantMessage(draining=p.Draining(draining=True))
        has_told = self.participant.is_finishing
        yield p.AttachRequest(messages=[p.ParticipantMessage(hello=hello), *([leaving] if has_told else [])])

        goes_on = True
        while goes_on:
            with contextlib.suppress(queue.Empty):
                goes_on = orders.get(timeout=HOLD)
            if self.participant.is_finishing and not has_told:
                yield p.AttachRequest(messages=[leaving])
                has_told = True
            if has_told:
                self.may_leave.set()  # gRPC asks for the next request only when it has sent the last one.
            if goes_on and self.incarnation:
                self._enlist_due()
            while outbox:
                batch = [outbox.popleft()]
                while outbox and len(batch) < _BATCH_MAX and not batch[-1].HasField("examined"):
                    batch.append(outbox.popleft())
                yield p.AttachRequest(messages=batch)

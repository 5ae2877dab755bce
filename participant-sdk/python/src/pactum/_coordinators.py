"""The coordinators that an application knows, and the choice of one for each transaction."""

from __future__ import annotations

import contextlib
import secrets
import time
from collections.abc import Callable, Sequence

from ._channel import CallFailed, Target, jitter
from .errors import Refused
from .v1 import transactions_pb2 as t
from .v1.types_pb2 import TransactionId

#: How long a coordinator may be silent before the next one is asked. It doubles each time that all were asked.
_FIRST_WAIT, _LONGEST_WAIT = 0.5, 5.0
#: How often a process without databases asks which coordinators there are.
_LEARN_INTERVAL = 10.0


class Coordinators:
    """`attached` returns those that this process's participant knows, if it has one."""

    def __init__(self, given: Sequence[Target], attached: Callable[[], list[Target]] | None) -> None:
        self._given, self._attached = given, attached
        self._named: list[Target] = []
        self._learn_at = 0.0
        #: The one that answered last.
        self._last = given[0]

    def all(self) -> list[Target]:
        """In the order in which to ask them: the one that answered last, the given ones, and those that they named."""
        named = self._attached() if self._attached else self._named
        return list(dict.fromkeys([self._last, *self._given, *named]))

    def prefer(self, target: Target) -> None:
        """It has answered, and is asked first from now on."""
        self._last = target

    def begin(self, request: t.BeginRequest, seconds: float) -> tuple[Target, TransactionId]:
        """Begins at the first coordinator that answers. A begin without an answer does no harm."""
        request.request_id = secrets.token_hex(16)
        until, wait, pause, problem = time.monotonic() + seconds, _FIRST_WAIT, 0.05, ""
        while True:
            targets = self.all()
            for target in targets:
                try:
                    begun = target.call("Begin", request, t.BeginResponse, wait if targets[1:] else _LONGEST_WAIT)
                except CallFailed as error:
                    problem = str(error)
                    if error.final:
                        raise Refused(problem) from None
                    continue
                self._last = target
                self._learn(target)
                return target, begun.id
            if time.monotonic() > until:
                raise Refused(f"no coordinator began the transaction: {problem}")
            time.sleep(jitter(pause))
            wait, pause = min(_LONGEST_WAIT, wait * 2), min(1.0, pause * 2)

    def _learn(self, target: Target) -> None:
        """A pipeline without calls gets a Welcome, and ends."""
        if self._attached or time.monotonic() < self._learn_at:
            return
        self._learn_at = time.monotonic() + _LEARN_INTERVAL
        with contextlib.suppress(CallFailed, Refused):
            welcome = target.call("Pipeline", t.PipelineRequest(), t.PipelineResponse, _FIRST_WAIT * 2).welcome
            target.warn_if_old(welcome)
            known = {one.host: one for one in self.all()}
            hosts = [other.address for other in welcome.coordinators if other.address]
            self._named = [known.get(host) or target.sibling(host) for host in hosts]

"""The coordinators that an application knows, and the choice of one for each transaction."""

import contextlib
import secrets
import threading
import time
from collections.abc import Callable, Sequence

from ._channel import CallFailed, LogDown, Target, jitter
from .errors import Refused
from .v1 import transactions_pb2 as t
from .v1.types_pb2 import TransactionId

#: How many seconds to wait for a coordinator before the next one is asked. The wait doubles after each round through
#: all coordinators, up to the second value.
_FIRST_WAIT, _LONGEST_WAIT = 0.5, 5.0
#: How many seconds pass before the list of coordinators is refreshed. This applies only to a process without databases,
#: because other processes get the list from their participant.
_LEARN_INTERVAL = 10.0
#: For how many seconds requests wait out an outage (the patience), until a coordinator sends its own value. Two
#: failures to begin a transaction that are further apart than this count as separate outages.
_UNTOLD_PATIENCE = 15.0
_PAUSE_MAX = 0.2


class Coordinators:
    """Chooses the coordinator for each new transaction.

    `attached` returns the coordinators that this process's participant knows. It is None if there is no participant.
    """

    def __init__(self, given: Sequence[Target], attached: Callable[[], list[Target]] | None) -> None:
        self._given, self._attached = given, attached
        self._named: list[Target] = []
        self._learn_at = 0.0
        #: The coordinator that answered last.
        self._last = given[0]
        #: `_away_since` is the time since which all attempts to begin a transaction have failed, or None. `_failed_at`
        #: and `_problem` are the time and the message of the latest failure.
        self._away_since: float | None = None
        self._failed_at, self._problem = 0.0, ""
        #: `_is_silent` says whether the latest attempt to begin a transaction hung, as opposed to being refused. During
        #: such an outage, only the request that holds the lock `_trying` tries again, and the others fail at once.
        self._is_silent, self._trying = False, threading.Lock()

    def all(self) -> list[Target]:
        """Lists the coordinators in the order to try: the last that answered, then configured and discovered ones."""
        named = self._attached() if self._attached else self._named
        return list(dict.fromkeys([self._last, *self._given, *named]))

    def prefer(self, target: Target) -> None:
        """Notes that this coordinator has answered, so that it is asked first from now on."""
        self._last = target

    def begin(self, request: t.BeginRequest, seconds: float) -> tuple[Target, TransactionId]:
        """Begins a transaction at the first coordinator that answers.

        Trying the next coordinator is safe, because an unanswered begin leaves at most an empty transaction.
        """
        request.request_id = secrets.token_hex(16)
        if time.monotonic() - self._failed_at > _UNTOLD_PATIENCE:
            self._away_since = None

        begun = None
        if not (self._is_silent and self._are_down()):
            begun = self._ask_patiently(request, time.monotonic() + seconds)
        elif self._trying.acquire(blocking=False):
            try:
                begun = self._ask_each(request, _LONGEST_WAIT)
            finally:
                self._trying.release()

        if begun is None:
            raise Refused(f"no coordinator began the transaction: {self._problem}")
        return begun

    def _patience(self) -> float:
        return max(target.patience for target in self.all()) or _UNTOLD_PATIENCE

    def _are_down(self) -> bool:
        """Whether no transaction could be begun for longer than requests wait out an outage (the patience)."""
        since = self._away_since
        return since is not None and time.monotonic() - since >= self._patience()

    def _ask_patiently(self, request: t.BeginRequest, until: float) -> tuple[Target, TransactionId] | None:
        wait, pause = _FIRST_WAIT if self.all()[1:] else _LONGEST_WAIT, 0.05
        while not (begun := self._ask_each(request, wait)) and not self._are_down() and time.monotonic() < until:
            time.sleep(jitter(pause))
            wait, pause = min(_LONGEST_WAIT, wait * 2), min(_PAUSE_MAX, pause * 2)
        return begun

    def _ask_each(self, request: t.BeginRequest, wait: float) -> tuple[Target, TransactionId] | None:
        began, outage = time.monotonic(), ""
        for target in self.all():
            try:
                begun = target.call("Begin", request, t.BeginResponse, wait)
            except LogDown as error:
                outage = str(error)  # Another coordinator may still reach the log.
            except CallFailed as error:
                if error.final:
                    raise Refused(str(error)) from None
                self._problem = str(error)
            else:
                self._last, self._away_since = target, None
                self._learn(target)
                return target, begun.id

        self._away_since, self._failed_at = self._away_since or began, time.monotonic()
        self._is_silent = not outage and self._failed_at - began >= _FIRST_WAIT
        if outage:
            raise Refused(outage)
        return None

    def _learn(self, target: Target) -> None:
        """Refreshes the list of coordinators, if that is due.

        This opens the gRPC stream `Pipeline`, and sends no calls on it. The coordinator's first message, `Welcome`, has
        the list.
        """
        if self._attached or time.monotonic() < self._learn_at:
            return

        self._learn_at = time.monotonic() + _LEARN_INTERVAL
        with contextlib.suppress(CallFailed, Refused):
            welcome = target.call("Pipeline", t.PipelineRequest(), t.PipelineResponse, _FIRST_WAIT * 2).welcome
            known = {one.host: one for one in self.all()}
            hosts = [other.address for other in welcome.coordinators if other.address]
            self._named = [known.get(host) or target.sibling(host) for host in hosts]

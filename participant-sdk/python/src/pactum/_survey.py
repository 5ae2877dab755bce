"""Finds former primaries among the hosts of one database.

A former primary may go on running, and libpq takes the first host that claims to be a primary. So each host is asked
regularly, and only the latest timeline that was ever seen counts. coordinator/shared/guards/src/survey.rs has the same
rule.
"""

import contextlib
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

import psycopg

from ._log import log
from ._threads import keep_running
from .errors import Refused

#: The pause between two questions to a host, and how long the first connection waits for all answers.
_PAUSE, _FIRST_WAIT = 0.5, 2.0

_CURE = "stop the former primary, or make it a standby"

#: The parameters that select one of several hosts.
Host = tuple[tuple[str, str], ...]


class Primary(NamedTuple):
    """A server that is no standby."""

    place: str
    system: str
    timeline: int


def host_lists(parameters: dict[str, Any]) -> dict[str, list[str]]:
    """The parameters that have a value for each of several hosts."""
    return {key: parameters[key].split(",") for key in ("host", "hostaddr", "port") if "," in parameters.get(key, "")}


def _hosts(parameters: dict[str, Any]) -> list[Host]:
    lists = host_lists(parameters)
    return [tuple(zip(lists, values, strict=True)) for values in zip(*lists.values(), strict=False)]


class Survey:
    """Has a thread and a connection for each host, between `start` and `stop`. Only `watch` blocks."""

    def __init__(
        self,
        name: str,
        connect: Callable[[dict[str, Any]], psycopg.Connection[Any]],
        look: Callable[[psycopg.Connection[Any]], Primary | None],
    ) -> None:
        self._name, self._connect, self._look = name, connect, look
        self._parameters: dict[str, Any] = {}
        #: The latest timeline of each system.
        self._latest: dict[str, int] = {}
        #: By their place.
        self._primaries: dict[str, Primary] = {}
        #: The place in the last answer of each host. Empty for a standby.
        self._places: dict[Host, str] = {}
        self._reported: set[Primary] = set()
        self.forget()

    def forget(self) -> None:
        """Leaves the threads to the parent process, after a fork."""
        self._changed = threading.Condition()
        self._is_started = False
        #: The event that stops each thread.
        self._stops: dict[Host, threading.Event] = {}
        self._unheard: set[Host] = set()
        self._heard_by = 0.0

    def start(self) -> None:
        self._is_started = True

    def stop(self) -> None:
        self._is_started = False
        self.watch({})

    def watch(self, parameters: dict[str, Any]) -> None:
        """Takes the current hosts and login, and waits for the first answers of new hosts."""
        with self._changed:
            self._parameters = parameters or self._parameters
            hosts = set(_hosts(parameters) if self._is_started else ())
            for host in self._stops.keys() - hosts:
                self._stops.pop(host).set()
            for host in hosts - self._stops.keys():
                stop = threading.Event()
                keep_running("pactum-survey", partial(self._run, host, stop))
                self._stops[host] = stop
                self._unheard.add(host)
                self._heard_by = time.monotonic() + _FIRST_WAIT
            self._changed.wait_for(lambda: not self._unheard & hosts, self._heard_by - time.monotonic())

    def _run(self, host: Host, stop: threading.Event) -> None:
        own = dict(host, target_session_attrs="any", application_name="pactum primary")
        while not stop.is_set():
            with contextlib.suppress(psycopg.Error), contextlib.closing(self._connect(self._parameters | own)) as each:
                while not stop.is_set():
                    self._answered(host, self._look(each))
                    self._pause(host, stop)
            self._pause(host, stop)

    def _pause(self, host: Host, stop: threading.Event) -> None:
        with self._changed:
            self._unheard.discard(host)
            self._changed.notify_all()
        stop.wait(_PAUSE)

    def _answered(self, host: Host, primary: Primary | None) -> None:
        with self._changed:
            self.note(primary)
            self._places[host] = primary.place if primary else ""
            if primary is None or not self.is_former(primary.place) or primary in self._reported:
                return
            self._reported.add(primary)
        log.error(
            "database %s has two primaries, and the former one (%s) is not used: %s. What it has committed since the "
            "promotion is missing at the new one",
            *(self._name, " ".join(map("=".join, host)), _CURE),
        )

    def note(self, primary: Primary | None) -> None:
        """Remembers a server's timeline."""
        if primary is not None:
            with self._changed:
                self._latest[primary.system] = max(primary.timeline, self._latest.get(primary.system, 0))
                self._primaries[primary.place] = primary

    def is_former(self, place: str) -> bool:
        """Whether a later timeline was seen than that of this server."""
        primary = self._primaries.get(place)
        return primary is not None and primary.timeline < self._latest[primary.system]

    def refuse_former(self, place: str) -> None:
        if self.is_former(place):
            raise Refused(
                f"a connection of database {self._name} leads to a former primary, whose standby was promoted: "
                f"{_CURE}. If it should be the primary again, stop the other server and restart this process"
            )

    def without_former(self, parameters: dict[str, Any]) -> dict[str, Any]:
        """Leaves out the hosts of former primaries, unless there are no others."""
        hosts = _hosts(parameters)
        kept = [dict(host) for host in hosts if not self.is_former(self._places.get(host, ""))]
        if len(kept) in (0, len(hosts)):
            return parameters
        return parameters | {key: ",".join(host[key] for host in kept) for key in kept[0]}

"""Sends requests to the test shop at a steady rate, whether or not earlier requests have been answered."""

import contextlib
import itertools
import math
import random
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass

from kit import LIMIT, web

from .sites import DATABASES, Site

#: A request counts as slow if it takes more than this many seconds, including its wait for a free worker of the shop.
SLOW = 1.0


@dataclass(frozen=True)
class Kind:
    """A kind of request.

    `mode` says whether it uses a Pactum transaction, and `steps` lists what it does in which database.
    shops/__init__.py describes both.
    """

    name: str
    mode: str
    steps: str

    @property
    def databases(self) -> set[str]:
        return {name for name in DATABASES if name in self.steps}

    @property
    def written(self) -> set[str]:
        return {name for name in self.databases if f"read-{name}" not in self.steps}


def kinds(failed: str | None) -> list[Kind]:
    """Returns the eight kinds of request, which are sent equally often. `failed` names the server that will be down."""
    # Send the transactions that bypass Pactum to a database that stays up. At a database that does not answer, they
    # would block the shop's workers, and Pactum could not prevent that.
    healthy = "stock" if failed == "orders" else "orders"
    single = [f"{action}-{name}" for name in DATABASES for action in ("read", "write")]
    return [
        Kind("none", "local", "nothing"),
        Kind("local", "local", f"write-{healthy}"),
        *(Kind(step, "atomic", step) for step in single),
        Kind("several", "atomic", "write-orders,write-stock,pause"),
        Kind("invoice", "atomic", "invoice-orders,write-stock"),
    ]


@dataclass
class Request:
    number: int
    kind: Kind
    arrived: float
    seconds: float = math.inf
    #: The HTTP status, or 0 if the request has no answer.
    status: int = 0
    text: str = "no answer"

    @property
    def has_failed(self) -> bool:
        return self.status != 200

    @property
    def is_slow(self) -> bool:
        return self.seconds > SLOW


class Load:
    def __init__(self, site: Site, rate: float, failed: str | None) -> None:
        self.requests: list[Request] = []
        self._site, self._rate, self._kinds = site, rate, kinds(failed)
        self._numbers = itertools.count()

    def add(self, kind: Kind, due: float) -> Request:
        """Records a new request, without sending it."""
        self.requests.append(request := Request(next(self._numbers), kind, due))
        return request

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Sends requests during the block, and then waits for their answers."""
        stop = threading.Event()
        arrivals = threading.Thread(target=self._arrive, args=[stop], daemon=True)
        arrivals.start()
        try:
            yield
        finally:
            stop.set()
        arrivals.join()

    def wait_calm(self) -> float | None:
        """Waits until an unbroken series of new requests, of all kinds, has succeeded without being slow.

        Returns the seconds from this call until the first request of that series, or None after a timeout.
        """
        began, first, enough = time.monotonic(), len(self.requests), 4 * len(self._kinds)
        while time.monotonic() < began + LIMIT:
            time.sleep(0.25)
            streak: list[Request] = []
            for request in self.requests[first:]:
                streak = [] if request.has_failed or request.is_slow else [*streak, request]
                if len(streak) == enough:
                    return streak[0].arrived - began
        return None

    def _arrive(self, stop: threading.Event) -> None:
        due, senders, dice = time.monotonic(), [], random.Random(0)
        while not stop.is_set():
            for kind in dice.sample(self._kinds, len(self._kinds)):
                due += 1 / self._rate
                time.sleep(max(0, due - time.monotonic()))
                senders.append(threading.Thread(target=self.send, args=[self.add(kind, due)], daemon=True))
                senders[-1].start()

        for sender in senders:
            sender.join()

    def send(self, request: Request) -> None:
        """Sends a request, and stores the response's status, text and duration in the `Request` object."""
        mode = "local" if self._site.is_plain else request.kind.mode
        path = f"/{mode}/{request.number}/{request.kind.steps}"
        request.status, request.text, _ = web.request(self._site.port, path, "POST")
        request.seconds = time.monotonic() - request.arrived

"""A TCP proxy with which tests spread connections over servers, delay or drop their data, or cut them."""

import itertools
import re
import socket
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from .waiting import until

#: A callback that the proxy calls with each piece of data before it forwards that piece. The callback can sleep to
#: delay the data, or cut connections. Its first argument is the name of the connection's database, which the proxy
#: knows only for PostgreSQL without TLS.
Hook = Callable[[str, bytes], object]


@dataclass(eq=False)
class _Link:
    """One connection through the proxy. `ends` has the client's socket, and then the server's."""

    ends: list[socket.socket]
    database: str = ""
    is_silent: bool = False
    awaits_answer: bool = False
    #: If its server's machine has vanished, this is set once another machine has the address.
    is_replaced: threading.Event | None = None


class Proxy:
    """Listens on `port`, and forwards each connection to one of the ports in `targets`. A `with` block closes it.

    A connection goes to the first target that accepts it. Every second connection tries the targets in reverse order,
    which spreads the load.
    """

    def __init__(self, *targets: int) -> None:
        self.targets = list(targets)
        self.before_request: Hook | None = None
        self.before_answer: Hook | None = None
        #: The number of round trips so far. All that a client sends before the server answers counts as one round trip.
        self.round_trips = 0

        self._links: set[_Link] = set()
        self._has_machine = threading.Event()
        self._has_machine.set()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        self._acceptor = _in_background(self._accept)

    def silence(self) -> None:
        """Drops all further data on the connections that are open now, as a firewall would."""
        for link in list(self._links):
            link.is_silent = True

    @contextmanager
    def vanished(self) -> Iterator[None]:
        """The server's machine is gone without a word, and after the `with` block another one has its address.

        As in TCP, a client learns that only when it sends something. It repeats that at ever longer intervals.
        """
        self._has_machine = threading.Event()
        for link in list(self._links):
            link.is_replaced = self._has_machine
        try:
            yield
        finally:
            self._has_machine.set()

    def cut(self) -> None:
        """Ends the connections that are open now."""
        for end in [end for link in list(self._links) for end in link.ends]:
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Ends all connections, and refuses new ones."""
        # Wait for the accepting thread to end before cutting. Otherwise a connection that is just being accepted could
        # stay open, and its client would wait for ever.
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
            self._acceptor.join()
        self._listener.close()
        self.cut()

    def __enter__(self) -> Proxy:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _accept(self) -> None:
        with suppress(OSError):
            for turn in itertools.count():
                self._links.add(link := _Link([self._listener.accept()[0]]))
                _in_background(self._serve, link, self.targets[:: 1 if turn % 2 else -1])

    def _serve(self, link: _Link, targets: list[int]) -> None:
        self._has_machine.wait()
        with suppress(OSError), link.ends[0] as client, _connect(targets) as server:
            link.ends.append(server)
            answers = _in_background(self._forward, link, server, client)
            self._forward(link, client, server)
            answers.join()
        self._links.discard(link)

    def _forward(self, link: _Link, source: socket.socket, target: socket.socket) -> None:
        is_request = source is link.ends[0]
        with suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while piece := source.recv(65536):
                if not link.database and (startup := re.search(rb"database\0(\w+)\0", piece)):
                    link.database = startup[1].decode()
                self.round_trips += is_request and not link.awaits_answer
                link.awaits_answer = is_request

                if hook := self.before_request if is_request else self.before_answer:
                    hook(link.database, piece)
                if link.is_replaced and is_request:
                    _repeat_until(link.is_replaced)
                    source.shutdown(socket.SHUT_RDWR)
                elif not (link.is_silent or link.is_replaced):
                    target.sendall(piece)
        if link.is_replaced and not is_request:
            return

        # Pass the end of the connection on to the other peer, even after a TCP reset. Otherwise that peer would keep an
        # idle session open.
        with suppress(OSError):
            target.shutdown(socket.SHUT_WR)


class LateCommits:
    """Holds back or delays the `COMMIT PREPARED` statements that pass through a proxy to these databases."""

    def __init__(self, proxy: Proxy, databases: Collection[str]) -> None:
        self._databases = set(databases)
        #: How many commits of each database were delayed so far.
        self.late: Counter[str] = Counter()
        self._delays: dict[str, float] = {}
        #: For each database whose commits are held back, two events: the first is set when a commit has arrived at the
        #: proxy, and the second lets the commits pass.
        self._holds: dict[str, tuple[threading.Event, threading.Event]] = {}
        proxy.before_request = self._stall

    @contextmanager
    def held(self, database: str) -> Iterator[None]:
        """Holds back each `COMMIT PREPARED` for this database until the `with` block ends."""
        assert database in self._databases - self._holds.keys()
        self._holds[database] = threading.Event(), threading.Event()
        try:
            yield
        finally:
            self._holds.pop(database)[1].set()

    def wait_until_held(self, database: str) -> None:
        """Waits until the proxy holds back a `COMMIT PREPARED` for this database.

        By then, the coordinator has decided to commit that transaction.
        """
        until(f"{database} gets a commit", self._holds[database][0].is_set, pause_max=0.02)

    @contextmanager
    def delayed(self, **seconds: float) -> Iterator[None]:
        """During the `with` block, delays each commit. A keyword names a database, and its value is the delay."""
        assert seconds.keys() <= self._databases
        self._delays = seconds
        try:
            yield
        finally:
            self._delays = {}

    def _stall(self, database: str, piece: bytes) -> None:
        if b"COMMIT PREPARED" not in piece:
            return

        time.sleep(seconds := self._delays.get(database, 0))
        self.late[database] += seconds > 0
        if hold := self._holds.get(database):
            has_arrived, may_go_on = hold
            has_arrived.set()
            may_go_on.wait()


def _repeat_until(is_answered: threading.Event) -> None:
    pause = 0.2
    while not is_answered.is_set():
        time.sleep(pause)
        pause = min(2 * pause, 120)


def _connect(ports: list[int]) -> socket.socket:
    for port in ports:
        with suppress(OSError):
            return socket.create_connection(("127.0.0.1", port))
    raise ConnectionRefusedError


def _in_background(function: Callable[..., None], *arguments: object) -> threading.Thread:
    (thread := threading.Thread(target=function, args=arguments, daemon=True)).start()
    return thread

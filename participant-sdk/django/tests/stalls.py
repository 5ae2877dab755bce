"""Makes branches commit late. Databases have their names at the gateway: orders, stock and third.

Every gateway of the tests is behind one forwarder, since any of them may finish a branch.
"""

import os
import socket
import threading
import time
from collections import Counter
from contextlib import ExitStack, contextmanager, suppress
from functools import cached_property
from unittest import mock

from django.db import connections
from gateway_stage import ENVIRONMENT, processes, start_gateway

#: The name at the gateway for each alias.
NAMES = {"default": "orders", "stock": "stock", "third": "third"}
COMMIT = b"COMMIT PREPARED"


class Stalls:
    """The forwarder between the gateways and the server. The gateways start when they are first needed."""

    def __init__(self, server_port):
        self._server = ("127.0.0.1", server_port)
        self._changed = threading.Condition()
        self._held = set()
        self._waiting = Counter()
        self._delays = {}
        #: How many commits of each database were delayed so far.
        self.late = Counter()
        self._listener = socket.create_server(("127.0.0.1", 0))
        address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self.urls = {name: f"postgres://me:secret@{address}/{name}" for name in NAMES.values()}
        in_background(self._accept)

    @cached_property
    def port(self):
        """That of the gateway which connections use by default."""
        return self._start_gateway(finished_bound="1min")

    @cached_property
    def second_port(self):
        return self._start_gateway(finished_bound="1min")

    @cached_property
    def impatient_port(self):
        with mock.patch.dict(ENVIRONMENT, TEST_TIMERS="sdk::CATCH_UP=300ms"):
            return self._start_gateway(finished_bound="200ms")

    @contextmanager
    def impatient(self):
        """New connections of all threads lead to a gateway that soon stops waiting. Those of this thread are closed."""
        connections.close_all()
        with ExitStack() as stack:
            stack.callback(connections.close_all)
            for alias in NAMES:
                stack.enter_context(mock.patch.dict(connections.settings[alias]["GATEWAY"], port=self.impatient_port))
            yield

    @contextmanager
    def held(self, *names):
        """No COMMIT PREPARED reaches these databases before the block ends."""
        assert set(names) <= self.urls.keys() - self._held
        self._held.update(names)
        try:
            yield
        finally:
            with self._changed:
                self._held.difference_update(names)
                self._changed.notify_all()

    def wait_until_held(self, name):
        """Returns when a COMMIT PREPARED waits for this database. Its transaction is decided then."""
        with self._changed:
            assert self._changed.wait_for(lambda: self._waiting[name], processes.LIMIT), f"{name} has got no commit"

    def delayed(self, **seconds):
        """In this block, each COMMIT PREPARED reaches these databases so much later."""
        assert seconds.keys() <= self.urls.keys()
        return mock.patch.dict(self._delays, seconds)

    def _start_gateway(self, finished_bound):
        options = "--set=timeout_default=5min", "--set=lease=1min", f"--set=finished_bound={finished_bound}"
        return start_gateway(os.environ["PACTUM"], self.urls["orders"], self.urls, *options)

    def _accept(self):
        while True:
            in_background(self._serve, self._listener.accept()[0])

    def _serve(self, gateway):
        with suppress(OSError), gateway, socket.create_connection(self._server) as server:
            for end in (gateway, server):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            answers = in_background(send, received(server), gateway)
            send(self._stalled(received(gateway)), server)
            answers.join()

    def _stalled(self, pieces):
        name = None
        for piece in pieces:
            # The startup message names the database.
            name = name or next((each for each in self.urls if f"database\0{each}\0".encode() in piece), None)
            if COMMIT in piece:
                self._stall(name)
            yield piece

    def _stall(self, name):
        seconds = self._delays.get(name, 0)
        time.sleep(seconds)
        with self._changed:
            self.late[name] += seconds > 0
            self._waiting[name] += 1
            self._changed.notify_all()
            self._changed.wait_for(lambda: name not in self._held)
            self._waiting[name] -= 1


def in_background(function, *arguments):
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def received(source):
    while piece := source.recv(65536):
        yield piece


def send(pieces, target):
    with suppress(OSError):
        for piece in pieces:
            target.sendall(piece)
    # Also after a reset, which an idle session would not notice.
    with suppress(OSError):
        target.shutdown(socket.SHUT_WR)

"""A TCP proxy with which tests balance, delay and cut connections."""

import itertools
import re
import socket
import threading
from collections.abc import Callable
from contextlib import suppress


class Proxy:
    """Leads each connection to the next of its `targets` that accepts it. They are ports of 127.0.0.1."""

    def __init__(self, *targets: int) -> None:
        self.targets = list(targets)
        #: Gets the database of a connection without TLS, and each piece for the target. The piece waits meanwhile.
        self.before_request: Callable[[str, bytes], object] | None = None
        self._clients: set[socket.socket] = set()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def cut(self) -> None:
        """Closes all present connections."""
        for client in list(self._clients):
            with suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        for turn in itertools.count():
            threading.Thread(target=self._serve, args=(self._listener.accept()[0], turn), daemon=True).start()

    def _connect(self, turn: int) -> socket.socket:
        for port in self.targets[:: 1 if turn % 2 else -1]:
            with suppress(OSError):
                return socket.create_connection(("127.0.0.1", port))
        raise ConnectionRefusedError

    def _serve(self, client: socket.socket, turn: int) -> None:
        self._clients.add(client)
        with suppress(OSError), client, self._connect(turn) as server:
            for end in client, server:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            answers = threading.Thread(target=self._forward, args=(server, client, False), daemon=True)
            answers.start()
            self._forward(client, server, True)
            answers.join()
        self._clients.discard(client)

    def _forward(self, source: socket.socket, target: socket.socket, is_request: bool) -> None:
        database = ""
        with suppress(OSError):
            while piece := source.recv(65536):
                if is_request and not database and (startup := re.search(rb"database\0(\w+)\0", piece)):
                    database = startup[1].decode()
                if is_request and (watch := self.before_request):
                    watch(database, piece)
                target.sendall(piece)

        # Also after a reset, which an idle session would not notice.
        with suppress(OSError):
            target.shutdown(socket.SHUT_WR)

"""A proxy that delays phase two, so that a transaction is committed in only some of its databases for a while."""

import contextlib
import random
import re
import socket
import threading
import time
from urllib.parse import urlsplit

COMMIT = re.compile(rb"COMMIT PREPARED|XA COMMIT")

#: Each commit waits for one of these numbers of seconds.
DELAYS = (0.01, 0.08, 0.16)


class Delay:
    """`url` leads to the given database on this machine, and `commits` counts the delayed commits."""

    def __init__(self, url: str) -> None:
        self._port, self._listener = urlsplit(url).port, socket.create_server(("127.0.0.1", 0))
        self.url = url.replace(f":{self._port}/", f":{self._listener.getsockname()[1]}/")
        self.commits = 0
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        while True:
            client, server = self._listener.accept()[0], socket.socket()
            server.connect(("127.0.0.1", self._port))
            for source, target in ((client, server), (server, client)):
                source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=self._pass_on, args=(source, target, source is client), daemon=True).start()

    def _pass_on(self, source: socket.socket, target: socket.socket, from_client: bool) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                if from_client and COMMIT.search(data):
                    self.commits += 1
                    time.sleep(random.choice(DELAYS))
                target.sendall(data)

        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_WR)

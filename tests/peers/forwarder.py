"""Counts the round trips between clients and a PostgreSQL server."""

import contextlib
import socket
import threading

import postgres


class Forwarder:
    """Passes on all data. A round trip is everything that a client sends until the server answers."""

    def __init__(self, port):
        self.target, self.connections = ("127.0.0.1", port), []
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.url = postgres.url(self.listener.getsockname()[1])
        threading.Thread(target=self.accept, daemon=True).start()

    def round_trips(self):
        return sum(connection["round_trips"] for connection in self.connections)

    def accept(self):
        while True:
            client, _ = self.listener.accept()
            server = socket.create_connection(self.target)
            connection = {"round_trips": 0, "waiting": False}
            self.connections.append(connection)
            for source, target in ((client, server), (server, client)):
                source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                arguments = (connection, source, target, source is client)
                threading.Thread(target=pass_on, args=arguments, daemon=True).start()


def pass_on(connection, source, target, from_client):
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            if from_client and not connection["waiting"]:
                connection["round_trips"] += 1
            connection["waiting"] = from_client
            target.sendall(data)
    # Also after a reset: an idle session would not notice it.
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_WR)

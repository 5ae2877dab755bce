"""An HTTP client and an HTTP server for 127.0.0.1. The client ignores the user's proxy settings."""

import contextlib
import http.client
import http.server
import json
import threading
from collections.abc import Callable, Mapping
from email.message import Message
from typing import NamedTuple

from .resources import cleanup
from .waiting import LIMIT


class Response(NamedTuple):
    """An HTTP response. If none has arrived, the status is 0 and the text describes the error."""

    status: int
    text: str
    headers: Message


def request(
    port: int,
    path: str,
    method: str = "GET",
    body: object = None,
    headers: Mapping[str, str] | None = None,
    timeout: float = LIMIT,
) -> Response:
    """Sends a request on a new connection. A body is sent as JSON."""
    data, kind = (None, {}) if body is None else (json.dumps(body), {"Content-Type": "application/json"})
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=timeout)) as connection:
        try:
            connection.request(method, path, data, {**kind, **(headers or {})})
            response = connection.getresponse()
            return Response(response.status, response.read().decode(), response.headers)
        except (OSError, http.client.HTTPException) as error:
            return Response(0, f"no answer: {error!r}", Message())


class WebServer(http.server.ThreadingHTTPServer):
    """An HTTP server in a background thread, which answers each GET and POST with the body `{}`.

    The callback `respond` gets the headers and the body of a request, and returns the status and extra headers of the
    response. If the status is `None`, the server closes the connection without a response.
    """

    request_queue_size = 64

    def __init__(self, respond: Callable[[Message, bytes], tuple[int | None, Mapping[str, str]]]) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.respond, self.url = respond, f"http://127.0.0.1:{self.server_port}/"
        threading.Thread(target=self.serve_forever, args=[0.1], daemon=True).start()
        cleanup.callback(self.server_close)
        cleanup.callback(self.shutdown)


class _Handler(http.server.BaseHTTPRequestHandler):
    server: WebServer

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.headers.get("Transfer-Encoding") == "chunked":
            while chunk := self.rfile.read(int(self.rfile.readline(), 16) + 2)[:-2]:
                body += chunk

        status, headers = self.server.respond(self.headers, body)
        if status is None:
            return

        self.send_response(status)
        usual = {"Content-Type": "application/json", "Content-Length": "2", "Connection": "close"}
        for name, text in {**headers, **usual}.items():
            self.send_header(name, text)
        self.end_headers()
        self.wfile.write(b"{}")

    do_GET = do_POST

    def log_message(self, format: str, *arguments: object) -> None:
        pass

"""The section "Sinks" of docs/guides/messages.md: TLS, and a receiver that rejects all messages for a while."""

import base64
import json
import socket
import ssl
from pathlib import Path
from typing import Any
from unittest import mock

from kit import ENVIRONMENT, LIMIT, Relay, WebServer, pactum, run, start, until
from kit.resources import cleanup, free_port, give_to_server, server_account

from .servers import Server, url
from .stage import Stage


def certificate(file: Path, name: str | None = None, authority: Path | None = None) -> Path:
    """Writes a key with its certificate. Without a name, it is that of an authority."""
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2".split()
    if name:
        command += ["-CA", str(authority), "-addext", f"subjectAltName={name}", "-addext", "basicConstraints=CA:FALSE"]
    run([*command, "-subj", f"/CN={file.name}", "-keyout", file, "-out", file])
    return give_to_server(file)


class Webhook(WebServer):
    def __init__(self) -> None:
        super().__init__(self._receive)
        self.url, self.status = self.url.replace("http:", "https:"), 200
        self.accepted: list[str] = []

    def present(self, file: Path) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(file)
        self._context = context

    def get_request(self) -> tuple[socket.socket, Any]:
        connection, address = super().get_request()
        return self._context.wrap_socket(connection, server_side=True), address

    def bodies(self) -> list[str]:
        return list(dict.fromkeys(self.accepted))

    def _receive(self, _: object, body: bytes) -> tuple[int, dict[str, str]]:
        if (status := self.status) == 200:
            self.accepted.append(body.decode())
        return status, {}


class Nats:
    """A server with the stream `sold`. It also takes clients without TLS, so it would show a relay that falls back."""

    def __init__(self, home: Path) -> None:
        self._home, self._port = give_to_server(home), free_port()
        self.url = f"tls://127.0.0.1:{self._port}"
        self._start("")
        self._ask("STREAM.CREATE.sold", name="sold")

    def present(self, file: Path) -> None:
        self._server.kill()
        self._start(f'tls {{ cert_file: "{file}", key_file: "{file}", timeout: {LIMIT} }}\nallow_non_tls: true')

    def bodies(self) -> list[str]:
        count = self._ask("STREAM.INFO.sold")["state"]["messages"]
        stored = [self._ask("STREAM.MSG.GET.sold", seq=place + 1) for place in range(count)]
        return [base64.b64decode(each["message"]["data"]).decode() for each in stored]

    def _start(self, tls: str) -> None:
        settings = self._home / "nats.conf"
        settings.write_text(f'listen: "127.0.0.1:{self._port}"\njetstream {{ store_dir: "{self._home}" }}\n{tls}\n')
        command = ["nats-server", "-c", str(settings)]
        self._server = start(command, self._home / "nats.log", ready="Server is ready", **server_account())

    def _ask(self, subject: str, **request: object) -> Any:
        body = json.dumps(request)
        lines = ["CONNECT {}", "SUB answer 1", f"PUB $JS.API.{subject} answer {len(body)}", body, ""]
        with socket.create_connection(("127.0.0.1", self._port), LIMIT) as client, client.makefile() as answers:
            client.sendall("\r\n".join(lines).encode())
            answer = json.loads(next(line for line in answers if line.startswith("{")))
        assert "error" not in answer, answer
        return answer


class Sinks(Stage):
    def setUp(self) -> None:
        """These tests need only one server, and no gateway."""
        self.choose_timers({"relay::REJECTED_PAUSE": "300ms"})
        self.orders = Server.empty("orders")
        self.database = f"--database={url(self.orders)}"
        pactum("outbox", "install", self.database)
        self.authority = certificate(self.home / "authority")
        self.right = certificate(self.home / "right", "IP:127.0.0.1", self.authority)
        cleanup.enter_context(mock.patch.dict(ENVIRONMENT, SSL_CERT_FILE=str(self.authority)))

    def test_tls_to_a_webhook(self) -> None:
        self.only_a_right_certificate_gets_messages(Webhook())

    def test_tls_to_nats(self) -> None:
        self.only_a_right_certificate_gets_messages(Nats(self.home))

    def test_nats_without_tls_gets_nothing(self) -> None:
        nats = Nats(self.home)
        self.publish("secret")
        self.relay_to(nats, "relay")
        self.wait_for_retry()
        self.assertEqual(nats.bodies(), [])

    def test_rejected_messages_arrive_after_the_repair(self) -> None:
        webhook = Webhook()
        webhook.present(self.right)
        webhook.status = 400
        bodies = [str(number) for number in range(20)]
        self.publish(*bodies)
        self.relay_to(webhook, "relay")
        self.wait_for_retry()
        self.assertIn("rejected  status 400", pactum("outbox", "list", self.database))
        webhook.status = 200
        until("all have arrived in order", webhook.bodies, lambda arrived: arrived == bodies)

    def only_a_right_certificate_gets_messages(self, sink: Webhook | Nats) -> None:
        stranger = certificate(self.home / "stranger")
        self.publish("one", "two")
        self.refuses(sink, certificate(self.home / "unknown", "IP:127.0.0.1", stranger), "UnknownIssuer").stop()
        self.refuses(sink, certificate(self.home / "misnamed", "DNS:other.test", self.authority), "other.test")
        sink.present(self.right)
        until("the same relay has sent both", sink.bodies, lambda arrived: arrived == ["one", "two"])

    def refuses(self, sink: Webhook | Nats, file: Path, reason: str) -> Relay:
        sink.present(file)
        relay = self.relay_to(sink, file.name)
        until(f"the relay's log says {reason}", relay.printed, lambda text: reason in text)
        self.assertEqual(sink.bodies(), [])
        return relay

    def relay_to(self, sink: Webhook | Nats, name: str) -> Relay:
        return Relay(self.home / f"{name}.log").start(self.database, f"--to={sink.url}", "--at-once")

    def publish(self, *bodies: str) -> None:
        for body in bodies:
            self.orders.sql(f"SELECT pactum_participant.publish('parcels', 'sold', '{body}', 'key')")

    def wait_for_retry(self) -> None:
        tried = "SELECT id FROM pactum_participant.outbox WHERE attempts > 1"
        until("a message has failed twice", lambda: self.orders.sql(tried))

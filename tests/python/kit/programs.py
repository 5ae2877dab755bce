"""Runs the command `pactum`: as a coordinator, a gateway or a relay, and as an operator's tool."""

import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from .processes import ENVIRONMENT, ROOT, Answer, Command, Process, attempt, start
from .resources import free_port, server_account, temporary_directory
from .waiting import LIMIT
from .web import Response, request

#: The path of the `pactum` executable under test, from the environment variable PACTUM if that is set.
PACTUM = os.path.abspath(os.environ["PACTUM"]) if os.environ.get("PACTUM") else "pactum"


def try_pactum(*arguments: str, **variables: str) -> Answer:
    """Runs `pactum` with these arguments, and returns its exit code and output. After a success, stderr is dropped."""
    command: Command = [PACTUM, "--no-input", f"--timeout={LIMIT}s", *arguments]
    answer = attempt(command, env=ENVIRONMENT | variables, timeout=2 * LIMIT)
    return answer if answer.code else answer._replace(stderr="")


def pactum(*arguments: str, **variables: str) -> str:
    """Runs `pactum` with these arguments, checks that it succeeds, and returns its stdout."""
    answer = try_pactum(*arguments, **variables)
    assert answer.code == 0, f"pactum {' '.join(arguments)} exits with {answer.code}:\n{answer.text}"
    return answer.text


class Program(Process):
    """A server process of `pactum`: a coordinator, a gateway or a relay. It keeps its ports when it is started again.

    Clients connect to `port`, operators' commands go to the port `admin`, and the port `monitor` serves health checks.
    """

    def __init__(self, output: Path | None = None, command: Command = (PACTUM,), **options: Any) -> None:
        super().__init__(command, output, **options)
        self.port, self.admin, self.monitor = free_port(), free_port(), free_port()

    def get(self, path: str, port: int | None = None) -> Response:
        return request(port or self.monitor, path)

    def attempt(self, *arguments: str) -> Answer:
        """Runs an operator's command against this server. The command may fail."""
        return try_pactum(f"--server=http://127.0.0.1:{self.admin}", *arguments)

    def pactum(self, *arguments: str) -> str:
        """Runs an operator's command against this server. The command must succeed."""
        return pactum(f"--server=http://127.0.0.1:{self.admin}", *arguments)

    def wait_started(self) -> None:
        self.wait_ready()

    def wait_live(self) -> None:
        self.wait_answers("/health/live", 200)

    def wait_ready(self) -> None:
        self.wait_answers("/health/ready", 200)

    def wait_not_ready(self, *words: str) -> None:
        self.wait_answers("/health/ready", 503, *words)

    def wait_answers(self, path: str, status: int, *words: str) -> None:
        self.until(
            f"{path} of {self.name} is {status} {' '.join(words)}",
            lambda: self.get(path)[:2],
            lambda found: found[0] == status and all(word in found[1] for word in words),
        )


class Coordinator(Program):
    """A coordinator process, which runs `pactum serve`. Applications connect to `url`."""

    def __init__(self, output: Path | None = None, command: Command = (PACTUM,), **options: Any) -> None:
        super().__init__(output, command, **options)
        self.monitor, self.url = self.admin, f"http://127.0.0.1:{self.port}"

    def command_line(self) -> Command:
        return [*self.command, "serve", *_addresses(listen=self.port, admin_listen=self.admin), *self.arguments]


class Gateway(Program):
    """A process of `pactum gateway`. With `--log`, it has an embedded coordinator that listens on the port `admin`."""

    def command_line(self) -> Command:
        addresses = _addresses(listen=self.port, monitor_listen=self.monitor)
        if any(argument.startswith("--log") for argument in self.arguments):
            addresses += _addresses(admin_listen=self.admin)
        return [*self.command, "gateway", *addresses, *self.arguments]


class Relay(Program):
    """A process of `pactum relay`, which delivers the outbox messages for the destination `parcels`.

    `start` waits only until the process is alive, so it returns even if the relay cannot reach its database.
    """

    def command_line(self) -> Command:
        address = _addresses(monitor_listen=self.monitor)
        return [*self.command, "relay", "--destination=parcels", *address, *self.arguments]

    def wait_started(self) -> None:
        self.wait_live()


def database_options(urls: Mapping[str, str]) -> list[str]:
    """Turns names and URLs into `--database` options for a gateway or a backup. The name `log` becomes `--log`."""
    return [f"--log={url}" if name == "log" else f"--database={name}={url}" for name, url in urls.items()]


def code_blocks(page: str, language: str = r"\w+") -> list[str]:
    """Returns the blocks of code in a page of the manual."""
    return re.findall(rf"(?ms)^```{language}\n(.*?)^```", (ROOT / f"docs/{page}.md").read_text())


def start_balancer(gateways: Sequence[Program], output: Path) -> int:
    """Starts HAProxy for two gateways, with the configuration of docs/gateway/gateways.md. Returns its port."""
    port, file = free_port(), temporary_directory() / "haproxy.cfg"
    text = re.sub("bind .*", f"bind 127.0.0.1:{port}", code_blocks("gateway/gateways", "haproxy")[0])
    for number, gateway in enumerate(gateways, 1):
        text = text.replace(f"gateway-{number}:7602 port 7603", f"gateway-{number}:7602 port {gateway.monitor}")
        text = text.replace(f"gateway-{number}:7602", f"127.0.0.1:{gateway.port}")
    file.write_text(text)

    start(["haproxy", "-db", "-n", "400", "-f", file], output, ready=port, **server_account())
    return port


def _addresses(**ports: int) -> list[str]:
    return [f"--{option.replace('_', '-')}=127.0.0.1:{port}" for option, port in ports.items()]

"""Two gateways behind HAProxy, from the files that docs/gateways.md shows. Only addresses and paths are replaced."""

import re
import signal
import subprocess
from pathlib import Path
from typing import Any

from gateway_stage import ENVIRONMENT, postgres, processes
from patroni_cluster import http, reserve_port


def shown(language: str, page: str = "gateways") -> list[str]:
    """The blocks of code in a page of the manual."""
    return re.findall(rf"```{language}\n(.*?)```", Path(f"docs/{page}.md").read_text(), re.DOTALL)


class Pair:
    """Without `has_peer_ports`, the gateways have no more options than a single one."""

    def __init__(self, command: str, urls: dict[str, str], has_peer_ports: bool, log: Any) -> None:
        self.command, self.has_peer_ports, self.log = command, has_peer_ports, log
        self.home: Path = postgres.temporary_directory()
        self.ports = [{str(usual): str(reserve_port()) for usual in range(7600, 7604)} for _ in range(2)]
        (self.home / "databases").write_text("".join(f"{name}={url}\n" for name, url in urls.items()))
        (self.home / "log-url").write_text(urls["orders"])
        self._certify("ca")
        self.renew()
        self.running = [self._start(number) for number in range(2)]
        port = reserve_port()
        lines = shown("haproxy")[0].replace("5432", str(port)).splitlines(keepends=True)
        (self.home / "haproxy.cfg").write_text("".join(self._here(line, "gateway-2" in line) for line in lines))
        self.proxy = processes.start(
            ["haproxy", "-db", "-f", "haproxy.cfg"], cwd=self.home, stderr=log, **postgres.account()
        )
        #: The parameters for libpq.
        self.address = {"host": "127.0.0.1", "port": port}
        if has_peer_ports:
            self.address |= {"sslmode": "verify-full", "sslrootcert": str(self.home / "ca.pem")}

    def renew(self) -> None:
        self._certify(
            "gateway", "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
        )

    def stop(self, number: int, how: signal.Signals) -> int:
        processes.stop(self.running[number], how)
        return int(self.running[number].returncode)

    def start(self, number: int) -> None:
        self.running[number] = self._start(number)

    def close(self) -> None:
        for process in (self.proxy, *self.running):
            processes.stop(process)

    def _certify(self, name: str, options: str = "") -> None:
        key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key"
        processes.run(f"openssl req -x509 {key} -subj /CN={name} -out {name}.pem {options}".split(), cwd=self.home)

    def _here(self, text: str, number: int) -> str:
        text = re.sub(r"\b760\d\b", lambda port: self.ports[number][port[0]], text)
        return re.sub(r"gateway-\d|0\.0\.0\.0", "127.0.0.1", text).replace("/etc/pactum", ".")

    def _start(self, number: int) -> Any:
        (self.home / "gateway.toml").write_text(self._here(shown("toml")[0], number))
        line = shown("console")[0].replace("\\", "").removeprefix("$ pactum")
        if not self.has_peer_ports:
            line = "gateway --log-file log-url --database-file databases --listen 127.0.0.1:7602"
            line += " --admin-listen 127.0.0.1:7601 --monitor-listen 127.0.0.1:7603"
        arguments = [self.command, *self._here(line, number).split()]
        process = processes.start(arguments, cwd=self.home, env=ENVIRONMENT, stdout=subprocess.DEVNULL, stderr=self.log)
        processes.wait_until(lambda: http(int(self.ports[number]["7603"]), "/health/ready"), "a gateway is not ready")
        return process

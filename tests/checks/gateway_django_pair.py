"""Two gateways behind HAProxy, from the files in docs/gateway/gateways.md. Only addresses and paths are replaced."""

import re
from pathlib import Path

from kit import Gateway, Program, code_blocks, free_port, run, temporary_directory
from kit.programs import start_balancer


class Pair:
    """With `has_peer_ports`, the gateways follow the page. Otherwise they have no more options than a single one."""

    def __init__(self, urls: dict[str, str], has_peer_ports: bool, log: Path) -> None:
        self.home = temporary_directory()
        (self.home / "databases").write_text("".join(f"{name}={url}\n" for name, url in urls.items()))
        (self.home / "log-url").write_text(urls["orders"])
        self._certify("ca")
        self.renew()

        plain = "--log-file=log-url", "--database-file=databases"
        self.gateways = [
            self._start_as_shown(log) if has_peer_ports else Gateway(log, cwd=self.home).start(*plain) for _ in range(2)
        ]

        #: The parameters for libpq.
        self.address = {"host": "127.0.0.1", "port": start_balancer(self.gateways, log)}
        if has_peer_ports:
            self.address |= {"sslmode": "verify-full", "sslrootcert": str(self.home / "ca.pem")}

    def renew(self) -> None:
        self._certify(
            "gateway", "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
        )

    def _certify(self, name: str, options: str = "") -> None:
        key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key"
        run(f"openssl req -x509 {key} -subj /CN={name} -out {name}.pem {options}".split(), cwd=self.home)

    def _start_as_shown(self, log: Path) -> Program:
        gateway = Program(log, cwd=self.home)
        ports = {"7600": free_port(), "7601": gateway.admin, "7602": gateway.port, "7603": gateway.monitor}

        def here(text: str) -> str:
            text = re.sub(r"\b760\d\b", lambda port: str(ports[port[0]]), text)
            text = re.sub(r"gateway-\d|0\.0\.0\.0", "127.0.0.1", text)
            return text.replace("/etc/pactum", ".").replace("gateway.toml", f"{gateway.port}.toml")

        (self.home / f"{gateway.port}.toml").write_text(here(code_blocks("gateway/gateways", "toml")[0]))
        line = code_blocks("gateway/gateways", "console")[0].replace("\\", "").removeprefix("$ pactum")
        return gateway.start(*here(line).split())

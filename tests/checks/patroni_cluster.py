"""Three nodes of Patroni, three members of etcd and HAProxy, with the files in coordinator/deploy/patroni.

All of them are stopped when the program ends. Linux only: a server's processes are found in /proc.
"""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
from pathlib import Path
from typing import Any

from kit import ENVIRONMENT, PASSWORD, Failure, Process, binaries, postgres, request, run, until
from kit.resources import cleanup, free_port, give_to_server, server_account, temporary_directory

FILES = Path("coordinator/deploy/patroni")


def http(port: int, path: str, method: str = "GET", body: object = None, limit: float = 5) -> Any:
    """The answer, parsed if it is JSON. None after any failure."""
    status, text, _ = request(port, path, method, body, timeout=limit)
    if not 200 <= status < 300:
        return None
    return json.loads(text) if text.startswith("{") else text


def psql(port: int, database: str, sql: str) -> list[str] | None:
    """The rows, or None if the statement fails."""
    try:
        return postgres.psql(postgres.url(port, database=database), sql, timeout=60).splitlines()
    except Failure, subprocess.TimeoutExpired:
        return None


def etcd3_is_safe() -> bool:
    """Whether the installed Patroni may use etcd's interface v3: see docs/databases/failover.md."""
    version = run(["patroni", "--version"], env=ENVIRONMENT)
    return [int(part) for part in re.findall(r"\d+", version)] >= [3, 0, 3]


class Server(Process):
    """A server with a directory of its own. It does not run as root."""

    def __init__(self, name: str, parent: Path, logs: Path, *command: str | Path) -> None:
        self.directory, self.log = parent / name, logs / f"{name}.log"
        self.directory.mkdir(mode=0o700)
        self.variables = ENVIRONMENT | {"HOME": str(give_to_server(self.directory)), "LC_ALL": "C.UTF-8"}
        super().__init__(command, self.log, env=self.variables, cwd=self.directory, **server_account())


class Member(Server):
    """A member of etcd."""

    def __init__(self, name: str, parent: Path, logs: Path) -> None:
        super().__init__(name, parent, logs, "etcd")
        self.port, self.peer = free_port(), f"http://127.0.0.1:{free_port()}"

    def is_leader(self) -> bool:
        status = http(self.port, "/v3/maintenance/status", "POST", {})
        return bool(status) and status.get("leader") == status["header"]["member_id"]


class Node(Server):
    """Patroni and its PostgreSQL."""

    def __init__(self, name: str, parent: Path, logs: Path) -> None:
        super().__init__(name, parent, logs, "patroni", parent / "patroni.yml")
        self.port, self.api, self.data = free_port(), free_port(), self.directory / "data"
        # Registered before Patroni starts, so this runs after Patroni has stopped and cannot restart PostgreSQL.
        cleanup.callback(self.signal_server, signal.SIGKILL)

    def signal_server(self, number: int, title: str = "") -> None:
        """Signals the processes that work in the data directory, and have this in their title."""
        # Make two passes, since the server may start a process during the first.
        for _ in range(2):
            for entry in Path("/proc").glob("[0-9]*"):
                with contextlib.suppress(OSError):
                    if (entry / "cwd").readlink() == self.data and title in (entry / "cmdline").read_text():
                        os.kill(int(entry.name), number)

    def signal(self, number: int) -> None:
        """Signals the whole node."""
        os.killpg(self.process.pid, number)
        self.signal_server(number)

    def kill(self) -> None:
        self.signal(signal.SIGKILL)
        super().kill()


class Cluster:
    """All servers."""

    def __init__(self, logs: Path) -> None:
        parent = temporary_directory().resolve()
        # Copy the files, because the servers' user may be unable to read the checkout.
        shutil.copytree(FILES, parent, dirs_exist_ok=True)
        for path in [parent, *parent.iterdir()]:
            path.chmod(0o755)
        self.members = [Member(f"etcd{number}", parent, logs) for number in (1, 2, 3)]
        self.nodes = [Node(f"node{number}", parent, logs) for number in (1, 2, 3)]
        self.port, self.is_synchronous = free_port(), True
        is_v3 = etcd3_is_safe()
        hosts = "PATRONI_ETCD3_HOSTS" if is_v3 else "PATRONI_ETCD_HOSTS"
        for member in self.members:
            member.variables |= {
                "ETCD_NAME": member.name,
                "ETCD_DATA_DIR": str(member.directory / "data"),
                "ETCD_LISTEN_CLIENT_URLS": f"http://127.0.0.1:{member.port}",
                "ETCD_ADVERTISE_CLIENT_URLS": f"http://127.0.0.1:{member.port}",
                "ETCD_LISTEN_PEER_URLS": member.peer,
                "ETCD_INITIAL_ADVERTISE_PEER_URLS": member.peer,
                "ETCD_INITIAL_CLUSTER": ",".join(f"{each.name}={each.peer}" for each in self.members),
            }
            if not is_v3:
                member.variables["ETCD_ENABLE_V2"] = "true"
            member.start()
        self.etcd_leader()
        proxy = Server("haproxy", parent, logs, "haproxy", "-db", "-f", parent / "haproxy.cfg")
        proxy.variables["LISTEN"] = f"127.0.0.1:{self.port}"
        for number, node in enumerate(self.nodes, 1):
            node.variables |= {
                "PATRONI_NAME": node.name,
                hosts: ",".join(f"127.0.0.1:{member.port}" for member in self.members),
                "PATRONI_RESTAPI_LISTEN": f"127.0.0.1:{node.api}",
                "PATRONI_RESTAPI_CONNECT_ADDRESS": f"127.0.0.1:{node.api}",
                "PATRONI_POSTGRESQL_LISTEN": f"127.0.0.1:{node.port}",
                "PATRONI_POSTGRESQL_CONNECT_ADDRESS": f"127.0.0.1:{node.port}",
                "PATRONI_POSTGRESQL_DATA_DIR": str(node.data),
                "PATRONI_POSTGRESQL_BIN_DIR": str(binaries()),
                "PATRONI_SUPERUSER_PASSWORD": PASSWORD,
                "PATRONI_REPLICATION_PASSWORD": PASSWORD,
            }
            node.start()
            proxy.variables |= {f"NODE_{number}": f"127.0.0.1:{node.port}", f"API_PORT_{number}": str(node.api)}
        proxy.start()
        self.whole()
        role = f"CREATE ROLE gauntlet SUPERUSER LOGIN PASSWORD '{postgres.scram_secret(PASSWORD)}'"
        until("the role is made", lambda: psql(self.port, "postgres", role) is not None)

    def etcd_leader(self) -> Member:
        return until("etcd has a leader", lambda: next((each for each in self.members if each.is_leader()), None))

    def whole(self) -> tuple[Node, int]:
        """Waits until two standbys follow a primary. Returns the primary and its timeline."""

        def look() -> tuple[Node, int] | None:
            for node in self.nodes:
                state = http(node.api, "/primary") or {}
                standbys = [each for each in state.get("replication", []) if each["state"] == "streaming"]
                waited_for = [each["application_name"] for each in standbys if each["sync_state"] == "sync"]
                if (
                    len(standbys) == 2
                    and waited_for == self.may_be_promoted(node)
                    and self.is_synchronous == bool(waited_for)
                ):
                    return node, int(state["timeline"])
            return None

        return until("a primary has two standbys", look)

    def may_be_promoted(self, asked: Node) -> list[str]:
        """The standbys that are synchronous according to etcd."""
        members = (http(asked.api, "/cluster") or {}).get("members", [])
        return [member["name"] for member in members if member["role"] == "sync_standby"]

    def make_asynchronous(self) -> None:
        settings = {"synchronous_mode": False, "synchronous_mode_strict": False, "maximum_lag_on_failover": 2**30}
        until("Patroni takes the settings", lambda: http(self.whole()[0].api, "/config", "PATCH", settings))
        self.is_synchronous = False
        self.whole()

    def database(self, name: str) -> list[str]:
        """Makes a database. Returns its address at HAProxy, and the one that lists all nodes."""
        until(f"database {name} is made", lambda: psql(self.port, "postgres", f"CREATE DATABASE {name}") is not None)
        all_nodes = postgres.url(*(node.port for node in self.nodes), database=name, user="gauntlet")
        return [postgres.url(self.port, database=name, user="gauntlet"), f"{all_nodes}?target_session_attrs=read-write"]

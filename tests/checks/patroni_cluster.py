"""Three nodes of Patroni, three members of etcd and HAProxy, with the files in coordinator/deploy/patroni.

All of them are stopped when the program ends. Linux only: a server's processes are found in /proc.
"""

import base64
import contextlib
import hashlib
import hmac
import importlib
import json
import os
import pwd
import re
import secrets
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

# From tests/peers, which must be in PYTHONPATH. They have no types.
postgres, processes = importlib.import_module("postgres"), importlib.import_module("processes")

T = TypeVar("T")

FILES = Path("coordinator/deploy/patroni")
PASSWORD = secrets.token_hex(16)
#: No variable of the caller may name another server.
ENVIRONMENT = {"PATH": os.environ["PATH"] + ":/usr/sbin", "LC_ALL": "C.UTF-8", "TZ": "UTC"}
#: Seconds for anything that must happen. A busy machine is slow.
LIMIT = 300


def until(what: str, look: Callable[[], T | None], pause: float = 0.25) -> T:
    """Waits until `look` returns something that is true."""
    deadline = time.monotonic() + LIMIT
    while not (found := look()):
        if time.monotonic() > deadline:
            raise SystemExit(f"Waited {LIMIT} s in vain: {what}.")
        time.sleep(pause)
    return found


def reserve_port() -> int:
    """A port that stays bound, so that no other program gets it while its server is down."""
    holder: socket.socket = processes.cleanup.enter_context(socket.socket())
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    return int(holder.getsockname()[1])


def http(port: int, path: str, method: str = "GET", body: object = None, limit: float = 5) -> Any:
    """The answer, parsed if it is JSON. None after any failure."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", data, method=method)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=limit) as answer:
            text = answer.read().decode()
    except OSError:
        return None
    return json.loads(text) if text.startswith("{") else text


def psql(port: int, database: str, sql: str) -> list[str] | None:
    """The rows, or None if that fails."""
    command = [postgres.psql(), "-XAtq", "-h127.0.0.1", f"-p{port}", "-Upostgres", f"-d{database}", "-c", sql]
    try:
        done = subprocess.run(
            command, env={**ENVIRONMENT, "PGPASSWORD": PASSWORD}, capture_output=True, text=True, timeout=60
        )
    except subprocess.TimeoutExpired:
        return None
    return None if done.returncode else done.stdout.splitlines()


def cheap_secret() -> str:
    """PASSWORD as a SCRAM secret with one round. Without optimisation, PostgreSQL's 4096 take most of a second."""
    salt = secrets.token_bytes(16)
    salted = hashlib.pbkdf2_hmac("sha256", PASSWORD.encode(), salt, 1)
    client, server = (hmac.digest(salted, name, "sha256") for name in (b"Client Key", b"Server Key"))
    parts = (base64.b64encode(part).decode() for part in (salt, hashlib.sha256(client).digest(), server))
    return "SCRAM-SHA-256$1:{}${}:{}".format(*parts)


def etcd3_is_safe() -> bool:
    """Whether the installed Patroni may use etcd's interface v3: see docs/failover.md."""
    version = subprocess.check_output(["patroni", "--version"], env=ENVIRONMENT, text=True)
    return [int(part) for part in re.findall(r"\d+", version)] >= [3, 0, 3]


class Program:
    """A server with a directory of its own. Root hands it to another user."""

    def __init__(self, name: str, parent: Path, logs: Path) -> None:
        self.name, self.directory, self.log = name, parent / name, logs / f"{name}.log"
        self.directory.mkdir(mode=0o700)
        self.account: dict[str, Any] = {}
        if os.geteuid() == 0:
            user = pwd.getpwnam("nobody")
            self.account = {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": []}
            os.chown(self.directory, user.pw_uid, user.pw_gid)
        self.command: list[str] = []
        self.variables: dict[str, str] = {}

    def start(self) -> None:
        environment = {**ENVIRONMENT, "HOME": str(self.directory), **self.variables}
        with self.log.open("a") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self.process = processes.start(self.command, env=environment, cwd=self.directory, **streams, **self.account)

    def kill(self) -> None:
        processes.stop(self.process)


class Member(Program):
    """A member of etcd."""

    def __init__(self, name: str, parent: Path, logs: Path) -> None:
        super().__init__(name, parent, logs)
        self.port, self.peer = reserve_port(), f"http://127.0.0.1:{reserve_port()}"

    def is_leader(self) -> bool:
        status = http(self.port, "/v3/maintenance/status", "POST", {})
        return bool(status) and status.get("leader") == status["header"]["member_id"]


class Node(Program):
    """Patroni and its PostgreSQL."""

    def __init__(self, name: str, parent: Path, logs: Path) -> None:
        super().__init__(name, parent, logs)
        self.port, self.api, self.data = reserve_port(), reserve_port(), self.directory / "data"
        # This runs after Patroni was stopped, which cannot start the server again then.
        processes.cleanup.callback(self.signal_server, signal.SIGKILL)

    def signal_server(self, number: int, title: str = "") -> None:
        """Signals the processes that work in the data directory, and have this in their title."""
        # Twice, since the server may start a process meanwhile.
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
        parent = Path(tempfile.mkdtemp(prefix="pactum-patroni-", dir="/tmp")).resolve()
        processes.cleanup.callback(shutil.rmtree, parent, ignore_errors=True)
        # The other user may be unable to read the checkout.
        shutil.copytree(FILES, parent, dirs_exist_ok=True)
        for path in [parent, *parent.iterdir()]:
            path.chmod(0o755)
        self.members = [Member(f"etcd{number}", parent, logs) for number in (1, 2, 3)]
        self.nodes = [Node(f"node{number}", parent, logs) for number in (1, 2, 3)]
        self.port, self.is_synchronous = reserve_port(), True
        is_v3 = etcd3_is_safe()
        hosts = "PATRONI_ETCD3_HOSTS" if is_v3 else "PATRONI_ETCD_HOSTS"
        for member in self.members:
            member.command = ["etcd"]
            member.variables = {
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
        proxy = Program("haproxy", parent, logs)
        proxy.command = ["haproxy", "-db", "-f", str(parent / "haproxy.cfg")]
        proxy.variables = {"LISTEN": f"127.0.0.1:{self.port}"}
        for number, node in enumerate(self.nodes, 1):
            node.command = ["patroni", str(parent / "patroni.yml")]
            node.variables = {
                "PATRONI_NAME": node.name,
                hosts: ",".join(f"127.0.0.1:{member.port}" for member in self.members),
                "PATRONI_RESTAPI_LISTEN": f"127.0.0.1:{node.api}",
                "PATRONI_RESTAPI_CONNECT_ADDRESS": f"127.0.0.1:{node.api}",
                "PATRONI_POSTGRESQL_LISTEN": f"127.0.0.1:{node.port}",
                "PATRONI_POSTGRESQL_CONNECT_ADDRESS": f"127.0.0.1:{node.port}",
                "PATRONI_POSTGRESQL_DATA_DIR": str(node.data),
                "PATRONI_POSTGRESQL_BIN_DIR": str(Path(postgres.binaries(), "postgres").resolve().parent),
                "PATRONI_SUPERUSER_PASSWORD": PASSWORD,
                "PATRONI_REPLICATION_PASSWORD": PASSWORD,
            }
            node.start()
            proxy.variables |= {f"NODE_{number}": f"127.0.0.1:{node.port}", f"API_PORT_{number}": str(node.api)}
        proxy.start()
        self.whole()
        role = f"CREATE ROLE gauntlet SUPERUSER LOGIN PASSWORD '{cheap_secret()}'"
        until("the role is made", lambda: psql(self.port, "postgres", role) is not None)

    def etcd_leader(self) -> Member:
        return until("etcd has a leader", lambda: next((each for each in self.members if each.is_leader()), None))

    def whole(self) -> tuple[Node, int]:
        """Waits until two standbys follow a primary. Returns that, and its timeline."""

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

        return until("a primary has two standbys", look, 0.5)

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
        login, hosts = f"postgres://gauntlet:{PASSWORD}", ",".join(f"127.0.0.1:{node.port}" for node in self.nodes)
        return [f"{login}@127.0.0.1:{self.port}/{name}", f"{login}@{hosts}/{name}?target_session_attrs=read-write"]

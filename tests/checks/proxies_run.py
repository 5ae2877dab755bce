"""Checks what docs/proxies.md calls tested in front of a coordinator. Prints counters to stdout, all else to stderr.

The coordinator advertises the proxy's address, and no application or participant is told another one.
"""

import contextlib
import json
import logging
import os
import shutil
import signal
import sys
from logging.handlers import BufferingHandler
from pathlib import Path
from subprocess import PIPE
from typing import Any

from gateway_stage import ENVIRONMENT, postgres, processes, say, start_server
from patroni_cluster import reserve_port

import pactum

#: The idle timeout in seconds. Pings come after 10 s, so that the TCP proxy cuts too. A stream that ends within 5 s
#: would count as a failure, and be opened again more slowly.
IDLE = 6
HAPROXY = """
listen coordinator
    mode {mode}
    timeout connect 60s
    timeout client {idle}s
    timeout server {idle}s
    bind {front} {protocol}
    server one {back} {protocol}
"""
NGINX = """
daemon off; master_process off; pid pid; events {{}}
http {{
    access_log off;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    server {{
        listen {front} http2;
        location / {{ grpc_pass {back}; grpc_read_timeout {idle}s; grpc_send_timeout {idle}s; }}
    }}
}}
"""
PROXIES = {
    "haproxy_tcp": ("haproxy -db -f proxy.conf", HAPROXY, {"mode": "tcp", "protocol": ""}),
    "haproxy_http2": ("haproxy -db -f proxy.conf", HAPROXY, {"mode": "http", "protocol": "proto h2"}),
    "nginx": ("nginx -e stderr -p . -c proxy.conf", NGINX, {}),
}
#: Of the Python SDK.
WARNINGS = BufferingHandler(1000)


def start(directory: Path, program: str, *arguments: str, stdout: object = sys.stderr) -> Any:
    """Starts a program, not as root if another account can reach it."""
    path = Path(shutil.which(program) or program).resolve()
    account = postgres.account() if postgres.is_open(path.parent) else {}
    os.chown(directory, account.get("user", -1), -1)
    environment = {**ENVIRONMENT, "TMPDIR": str(directory)}
    return processes.start([path, *arguments], signal.SIGTERM, cwd=directory, env=environment, stdout=stdout, **account)


def start_behind(proxy: str, directory: Path, command: str) -> str:
    """Starts a coordinator and the proxy. Returns the proxy's URL."""
    front, ready = f"127.0.0.1:{reserve_port()}", directory / "ready"
    serve = ["serve", "--log=sqlite:log.db", "--listen=127.0.0.1:0", "--admin-listen=127.0.0.1:0", "--ready-file=ready"]
    # A busy machine may need more than the default of 1 s to open a stream again.
    start(directory, command, *serve, f"--advertise={front}", "--set=participant_grace=60s")
    processes.wait_until(ready.exists, "the coordinator has not started")
    back = json.loads(ready.read_text())["public"].removeprefix("http://")
    words, template, values = PROXIES[proxy]
    (directory / "proxy.conf").write_text(template.format(front=front, back=back, idle=IDLE, **values))
    start(directory, *words.split())
    return f"http://{front}"


def transfers(url: str, directory: Path, command: str) -> None:
    """The Rust SDK: the demo's application and two banks are processes of their own. It checks the banks' data."""
    demo = start(
        directory, command, "demo", "transfer", "-ojson", "--transfers=40", f"--coordinator={url}", stdout=PIPE
    )
    report = json.loads(demo.communicate(timeout=300)[0] or "{}")
    if demo.returncode or not (report["ok"] and report["committed"] and report["refused"]):
        raise processes.Failure(f"the demo has failed: {report}")
    print("committed", report["committed"])
    print("aborted", report["aborted"])


def quiet_stream(url: str, servers: list[Any]) -> None:
    """The Python SDK: one transaction is open while the stream is cut, and commits. The next one aborts."""
    one, other = (pactum.Postgres(f"database{number}", server.url) for number, server in enumerate(servers))

    def insert(database: pactum.Postgres, key: str) -> None:
        with database.begin() as connection:
            connection.execute("INSERT INTO work VALUES (%s)", [key])

    def is_cut() -> bool:
        return any("not attached" in record.getMessage() for record in WARNINGS.buffer)

    with pactum.connect(url, databases=[one, other]):
        with pactum.transaction(timeout=300):
            insert(one, "committed")
            WARNINGS.flush()
            processes.wait_until(is_cut, "the proxy has not cut the quiet stream")
            insert(other, "committed")
        with contextlib.suppress(InterruptedError), pactum.transaction(timeout=300):
            insert(one, "aborted")
            insert(other, "aborted")
            raise InterruptedError
        for server in servers:
            # The lock waits for all branches, open or prepared.
            keys = server.sql("SET lock_timeout = '60s'; LOCK work; SELECT key FROM work; TRUNCATE work")
            if keys != "committed":
                raise processes.Failure(f"a database has the keys {keys.split()}")
    print("cuts_survived", 1)


def main(command: str) -> None:
    logging.basicConfig(handlers=[logging.StreamHandler(), WARNINGS])
    servers = [start_server(postgres.temporary_directory() / "server") for _ in range(2)]
    for server in servers:
        server.sql("CREATE TABLE work (key text)")
    for proxy in PROXIES:
        say(f"Through {proxy}:")
        directory = postgres.temporary_directory()
        try:
            url = start_behind(proxy, directory, command)
            quiet_stream(url, servers)
            transfers(url, directory, command)
        except (processes.Failure, pactum.PactumError) as failure:
            sys.exit(f"FAILED through {proxy}: {failure}")


if __name__ == "__main__":
    main(sys.argv[1])

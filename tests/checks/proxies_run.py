"""Checks what docs/databases/proxies.md calls tested in front of a coordinator.

Prints counters to stdout, all else to stderr.

The coordinator advertises the proxy's address, and no application or participant is told another one.
"""

import contextlib
import json
import logging
import shutil
import signal
from logging.handlers import BufferingHandler
from pathlib import Path
from subprocess import PIPE
from typing import Any

from kit import ENVIRONMENT, PACTUM, Coordinator, Failure, Postgres, expect, say, start, until
from kit.resources import free_port, give_to_server, is_public, server_account, temporary_directory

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
#: Collects the warnings that the Python SDK logs.
WARNINGS = BufferingHandler(1000)


def as_server(directory: Path, program: str) -> dict[str, Any]:
    """The options for a program's process. It does not run as root if another account can reach the program."""
    is_reachable = is_public(Path(shutil.which(program) or program).resolve().parent)
    environment = ENVIRONMENT | {"TMPDIR": str(give_to_server(directory))}
    return {"cwd": directory, "env": environment, **(server_account() if is_reachable else {})}


def start_behind(proxy: str, directory: Path) -> str:
    """Starts a coordinator and the proxy. Returns the proxy's URL."""
    front, coordinator = f"127.0.0.1:{free_port()}", Coordinator(**as_server(directory, PACTUM))
    # A busy machine may need more than the default of 1 s to open a stream again.
    coordinator.start("--log=sqlite:log.db", f"--advertise={front}", "--set=participant_grace=60s")

    words, template, values = PROXIES[proxy]
    back = f"127.0.0.1:{coordinator.port}"
    (directory / "proxy.conf").write_text(template.format(front=front, back=back, idle=IDLE, **values))
    start(words.split(), last_signal=signal.SIGTERM, **as_server(directory, words.split()[0]))
    return f"http://{front}"


def transfers(url: str, directory: Path) -> None:
    """The Rust SDK: the demo's application and two banks are processes of their own. It checks the banks' data."""
    command = [PACTUM, "demo", "transfer", "-ojson", "--transfers=40", f"--coordinator={url}"]
    demo = start(command, stdout=PIPE, last_signal=signal.SIGTERM, **as_server(directory, PACTUM)).process
    report = json.loads(demo.communicate(timeout=300)[0] or "{}")
    if demo.returncode or not (report["ok"] and report["committed"] and report["refused"]):
        raise Failure(f"the demo has failed: {report}")
    print("committed", report["committed"])
    print("aborted", report["aborted"])


def quiet_stream(url: str, servers: list[Postgres]) -> None:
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
            until("the proxy cuts the quiet stream", is_cut)
            insert(other, "committed")
        with contextlib.suppress(InterruptedError), pactum.transaction(timeout=300):
            insert(one, "aborted")
            insert(other, "aborted")
            raise InterruptedError
        for server in servers:
            # The lock waits for all branches, open or prepared.
            keys = server.psql("SET lock_timeout = '60s'; LOCK work; SELECT key FROM work; TRUNCATE work")
            expect("the keys in a database", keys, "committed")
    print("cuts_survived", 1)


def main() -> None:
    logging.basicConfig(handlers=[logging.StreamHandler(), WARNINGS])
    servers = [Postgres.on_disk() for _ in range(2)]
    for server in servers:
        server.psql("CREATE TABLE work (key text)")
    for proxy in PROXIES:
        say(f"Through {proxy}:")
        directory = temporary_directory()
        url = start_behind(proxy, directory)
        quiet_stream(url, servers)
        transfers(url, directory)


if __name__ == "__main__":
    main()

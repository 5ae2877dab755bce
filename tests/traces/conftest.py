"""Starts PostgreSQL and a receiver of spans. PACTUM is the path of the command.

If COLLECTOR is the path of an OpenTelemetry Collector, all spans go through that.
"""

import os
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import instrumented
import psycopg
import pytest
from gateway_stage import ENVIRONMENT, postgres, processes, start_server
from receiver import Receiver
from stage import DATABASES, PACTUM, Coordinator, url_of


@pytest.fixture(scope="session")
def server() -> Any:
    server = start_server(postgres.temporary_directory() / "server")
    server.sql(f"CREATE ROLE me LOGIN PASSWORD '{postgres.scram_secret('secret')}'")
    server.sql(*(f"CREATE DATABASE {name} OWNER me" for name in DATABASES))
    for name in DATABASES:
        with psycopg.connect(url_of(server.port, name)) as connection:
            connection.execute("CREATE TABLE numbers (number int UNIQUE DEFERRABLE INITIALLY DEFERRED)")
    return server


@pytest.fixture(scope="session", autouse=True)
def receiver(server: Any, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Receiver]:
    """Also sets the standard variables, for this process and those that it starts.

    It comes after `server`, whose start forks, which the threads of gRPC do not tolerate.
    """
    folder = tmp_path_factory.mktemp("certificates")
    for kind in ["server", "127.0.0.1"], ["client", "exporter", "--application", "--identities=identities.toml"]:
        processes.run([PACTUM, "ca", *kind, "--dir=."], cwd=folder, env=ENVIRONMENT)
    receiver = Receiver(folder)
    port = start_collector(folder, receiver.port) if "COLLECTOR" in os.environ else receiver.port

    variables = {
        "OTEL_EXPORTER_OTLP_ENDPOINT": f"https://127.0.0.1:{port}",
        "OTEL_EXPORTER_OTLP_CERTIFICATE": str(folder / "ca.pem"),
        "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE": str(folder / "exporter.pem"),
        "OTEL_EXPORTER_OTLP_CLIENT_KEY": str(folder / "exporter.key"),
        "OTEL_BSP_SCHEDULE_DELAY": "20",
        "NO_PROXY": "127.0.0.1",
        "no_proxy": "127.0.0.1",
    }
    for environment in os.environ, ENVIRONMENT:
        for name in [name for name in environment if name.startswith("OTEL_")]:
            del environment[name]
        environment.update(variables)

    provider = instrumented.set_up("test")
    yield receiver
    provider.shutdown()
    processes.cleanup.close()
    receiver.server.stop(None)


@pytest.fixture(scope="session")
def coordinator(receiver: Receiver) -> Coordinator:
    return Coordinator(ENVIRONMENT | {"OTEL_SERVICE_NAME": "coordinator"})


def start_collector(folder: Path, receiver_port: int) -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port: int = probe.getsockname()[1]
    ports = {"COLLECTOR_PORT": str(port), "RECEIVER_PORT": str(receiver_port)}
    command = [os.environ["COLLECTOR"], f"--config={Path(__file__).with_name('collector.yaml')}"]
    processes.start(command, cwd=folder, env=ENVIRONMENT | ports)

    def listens() -> bool:
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", port)) == 0

    processes.wait_until(listens, "the collector has not started")
    return port

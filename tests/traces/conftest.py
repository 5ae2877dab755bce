"""The fixtures of the tracing tests. They start PostgreSQL, a coordinator, and a server that receives trace spans.

The variable PACTUM is the path of the `pactum` executable. If COLLECTOR is the path of an OpenTelemetry Collector, all
spans pass through that collector on their way to the receiver.
"""

import os
from collections.abc import Iterator
from pathlib import Path

import instrumented
import pytest
from kit import ENVIRONMENT, PACTUM, Coordinator, Shop, cleanup, free_port, run, start
from receiver import Receiver


@pytest.fixture(scope="session")
def shop() -> Shop:
    shop = Shop("shop", "stock", "plain", "north", "south")
    for name in shop.databases:
        shop.rows(name, "CREATE TABLE numbers (number int UNIQUE DEFERRABLE INITIALLY DEFERRED)")
    return shop


@pytest.fixture(scope="session", autouse=True)
def receiver(shop: Shop, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Receiver]:
    """Starts the receiver of spans, and points the OTEL_* variables of this process and of its children at it.

    The argument `shop` only makes PostgreSQL start first. Starting a server forks this process, which is unsafe once
    the receiver's gRPC threads are running.
    """
    folder = tmp_path_factory.mktemp("certificates")
    for kind in ["server", "127.0.0.1"], ["client", "exporter", "--application", "--identities=identities.toml"]:
        run([PACTUM, "ca", *kind, "--dir=."], cwd=folder, env=ENVIRONMENT)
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
    cleanup.close()
    receiver.server.stop(None)


@pytest.fixture(scope="session")
def coordinator(receiver: Receiver) -> Coordinator:
    return Coordinator(env=ENVIRONMENT | {"OTEL_SERVICE_NAME": "coordinator"}).start("--log=memory:")


def start_collector(folder: Path, receiver_port: int) -> int:
    port = free_port()
    ports = {"COLLECTOR_PORT": str(port), "RECEIVER_PORT": str(receiver_port)}
    command = [os.environ["COLLECTOR"], f"--config={Path(__file__).with_name('collector.yaml')}"]
    start(command, ready=port, cwd=folder, env=ENVIRONMENT | ports)
    return port

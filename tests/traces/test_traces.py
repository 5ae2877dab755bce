"""Tests that Pactum's spans appear in the traces of applications that set up OpenTelemetry in the usual way."""

import asyncio
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psycopg
import pytest
import requests
from kit import ENVIRONMENT, LIMIT, PACTUM, Coordinator, Gateway, Shop, run, start, until
from opentelemetry import trace
from opentelemetry.instrumentation.utils import suppress_instrumentation
from receiver import Receiver

import pactum

FAILED_EXPORT = "spans could not be sent to the collector"


@contextmanager
def request() -> Iterator[int]:
    """Runs the `with` block in a new span that stands for an application's request. Yields the id of its trace."""
    with trace.get_tracer(__name__).start_as_current_span("request") as span:
        yield span.get_span_context().trace_id


def start_service(*arguments: object) -> str:
    """Starts `service.py`, and returns its URL."""
    command = [sys.executable, "-B", str(Path(__file__).with_name("service.py")), *map(str, arguments)]
    return f"http://127.0.0.1:{start(command, talks=True).hear()}"


def start_plain_gateway(shop: Shop, coordinator: Coordinator, **options: Any) -> Gateway:
    """Starts a gateway for the database named `plain`. It uses the given coordinator instead of an embedded one."""
    return shop.start_gateway(f"--coordinator={coordinator.url}", databases=("plain",), **options)


def post(coordinator: Coordinator, call: str, headers: dict[str, str] | None = None, **body: object) -> Any:
    response = requests.post(f"{coordinator.url}/v1/{call}", json=body, headers=headers, timeout=LIMIT)
    response.raise_for_status()
    return response.json()


def traceparent() -> str:
    span = trace.get_current_span().get_span_context()
    return f"00-{span.trace_id:032x}-{span.span_id:016x}-01"


def test_a_request_through_two_django_services_is_one_trace(shop: Shop, receiver: Receiver) -> None:
    names = "shop", "stock"
    ports = shop.server.port, shop.start_gateway(databases=names).port
    front = start_service("shop", *ports, start_service("stock", *ports))
    view = "shop: POST <number>"

    with request() as committed:
        assert requests.post(f"{front}/1").status_code == 200
    spans = receiver.expect(
        committed,
        f"test: POST > {view}",
        f"{view} > shop: POST",
        "shop: POST > stock: POST <number>",
        "stock: POST <number> > stock: pactum prepare, prepared",
        f"{view} > shop: pactum commit, committed",
        f"{view} > pactum: pactum commit, committed",
        f"{view} > pactum: pactum transaction, committed",
        "pactum: pactum transaction > pactum: decide",
        *(f"pactum: pactum transaction > pactum: {step}, {name}" for step in ("prepare", "commit") for name in names),
    )
    assert len({span.attributes["pactum.gid"] for span in spans if ": pactum " in span.name}) == 1
    assert {span.trace for span in receiver.spans if span.name.startswith(("pactum:", "shop:", "stock:"))} == {
        committed
    }

    with request() as aborted:
        assert requests.post(f"{front}/-1").status_code == 500
    receiver.expect(
        aborted,
        f"{view} > shop: pactum abort, aborted",
        f"{view} > pactum: pactum abort, aborted",
        f"{view} > pactum: pactum transaction, aborted",
        "pactum: pactum transaction > pactum: abort, stock",
    )

    # Insert the number 2 into the database `shop` beforehand. The next request inserts it again, so the deferred unique
    # constraint fails that request's COMMIT.
    with psycopg.connect(shop.url("shop")) as connection:
        connection.execute("INSERT INTO numbers VALUES (2)")
    with request() as refused:
        assert requests.post(f"{front}/2").status_code == 500
    receiver.expect(refused, f"{view} > shop: pactum commit, aborted, error")


def test_any_client_of_a_gateway_names_its_span_in_a_comment(
    shop: Shop, receiver: Receiver, coordinator: Coordinator
) -> None:
    with psycopg.connect(shop.url("plain", start_plain_gateway(shop, coordinator).port)) as connection:

        def commit(number: int, comment: str, is_prepared: bool) -> None:
            call, values = ("pactum.begin(%s)", [30]) if is_prepared else ("pactum.begin()", None)
            connection.execute(f"SELECT {call} {comment}".encode(), values, prepare=is_prepared)
            connection.execute("INSERT INTO numbers VALUES (%s)", [number])
            connection.commit()

        for number, is_prepared in (10, False), (20, True):
            with request() as traced:
                commit(number, f"/*route='buy',traceparent='{traceparent()}'*/", is_prepared)
                # The next three commits have a missing, a malformed and an unsampled traceparent. They must not appear
                # in the trace of the commit above, although they use the same connection.
                commit(number + 1, "", is_prepared)
                commit(number + 2, f"/*traceparent='{traceparent()}x'*/", is_prepared)
                commit(number + 3, f"/*traceparent='{traceparent()[:-1]}0'*/", is_prepared)
            with request() as later:
                commit(number + 4, f"/*traceparent='{traceparent()}'*/", is_prepared)

            ends = "pactum: pactum commit, committed", "coordinator: pactum transaction, committed"
            for each in later, traced:
                spans = receiver.expect(each, *(f"test: request > {end}" for end in ends))
                assert len({span.attributes["pactum.gid"] for span in spans if ": pactum " in span.name}) == 1


def test_the_python_sdk_records_commits_and_aborts(shop: Shop, receiver: Receiver, coordinator: Coordinator) -> None:
    databases = [pactum.Postgres(name, shop.url(name)) for name in ("north", "south")]

    def insert(number: int) -> None:
        for database in databases:
            with database.begin() as connection:
                connection.execute("INSERT INTO numbers VALUES (%s)", [number])

    async def insert_in_task(number: int) -> None:
        async with pactum.transaction():
            for database in databases:
                async with database.begin() as connection:
                    await connection.execute("INSERT INTO numbers VALUES (%s)", [number])

    with pactum.connect(coordinator.url, databases=databases):
        with pactum.transaction() as untraced:
            insert(0)
        with request() as committed, pactum.transaction():
            insert(1)
        with request() as in_task:
            asyncio.run(insert_in_task(2))
        with request() as aborted, pytest.raises(LookupError), pactum.transaction():
            insert(3)
            raise LookupError("sold out")
        with request() as refused, pytest.raises(pactum.Aborted), pactum.transaction():
            insert(1)

    for each in committed, in_task:
        receiver.expect(
            each,
            "test: request > test: pactum commit, committed",
            "test: request > coordinator: pactum transaction, committed",
            *(f"coordinator: pactum transaction > coordinator: commit, {name}" for name in ("north", "south")),
        )
    ends = "test: pactum abort, aborted", "coordinator: pactum transaction, aborted"
    spans = receiver.expect(aborted, *(f"test: request > {end}" for end in ends))
    # The text of the error stays in the application's own span.
    reasons = {span.attributes["pactum.reason"] for span in spans if ": pactum " in span.name}
    assert reasons == {"LookupError: sold out", "LookupError"}
    receiver.expect(refused, "test: request > test: pactum commit, aborted, error")
    assert str(untraced.id) not in {span.attributes.get("pactum.gid") for span in receiver.spans}


@pytest.mark.parametrize(("call", "outcome"), [("commit", "committed, read-only"), ("abort", "aborted")])
def test_the_http_calls_read_the_header(receiver: Receiver, coordinator: Coordinator, call: str, outcome: str) -> None:
    span = f"test: POST > coordinator: pactum transaction, {outcome}"

    with request() as at_begin:
        begun = post(coordinator, "begin")
    with suppress_instrumentation():
        post(coordinator, call, {"traceparent": "x" * 100}, transaction=begun["transaction"], enlisted=[])
        begun = post(coordinator, "begin")
    with request() as at_end:
        post(coordinator, call, transaction=begun["transaction"], enlisted=[])

    receiver.expect(at_begin, span)
    receiver.expect(at_end, span)


def abort_one(coordinator: Coordinator) -> int:
    with request() as traced:
        post(coordinator, "abort", transaction=post(coordinator, "begin")["transaction"])
    return traced


def test_the_authorities_of_the_system_are_trusted_and_a_stop_sends_the_last_spans(receiver: Receiver) -> None:
    environment = ENVIRONMENT | {"OTEL_BSP_SCHEDULE_DELAY": "3600000"}
    environment["SSL_CERT_FILE"] = environment.pop("OTEL_EXPORTER_OTLP_CERTIFICATE")
    # Give only the variable for traces a valid address. It must take precedence over the general endpoint variable.
    environment["OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"] = environment["OTEL_EXPORTER_OTLP_ENDPOINT"]
    environment["OTEL_EXPORTER_OTLP_ENDPOINT"] = "no address"
    coordinator = Coordinator(env=environment).start("--log=memory:")

    traced = abort_one(coordinator)
    coordinator.end(signal.SIGTERM)
    receiver.expect(traced, "test: POST > pactum: pactum transaction, aborted")


def test_a_collector_that_is_not_trusted_is_logged_once(tmp_path: Path) -> None:
    run([PACTUM, "ca", "server", "127.0.0.1", f"--dir={tmp_path}"], env=ENVIRONMENT)
    environment = ENVIRONMENT | {"OTEL_EXPORTER_OTLP_CERTIFICATE": str(tmp_path / "ca.pem")}
    coordinator = Coordinator(tmp_path / "log", env=environment).start("--log=memory:")

    abort_one(coordinator)
    until("the failed export is logged", lambda: FAILED_EXPORT in coordinator.printed())
    abort_one(coordinator)
    coordinator.end(signal.SIGTERM)

    [line] = (line for line in coordinator.printed().splitlines() if FAILED_EXPORT in line)
    assert "certificate" in line and ENVIRONMENT["OTEL_EXPORTER_OTLP_ENDPOINT"].removeprefix("https://") in line


def test_a_gateway_serves_although_its_variables_cannot_be_used(
    shop: Shop, coordinator: Coordinator, tmp_path: Path
) -> None:
    environment = ENVIRONMENT | {"OTEL_EXPORTER_OTLP_CERTIFICATE": str(tmp_path / "missing.pem")}
    gateway = start_plain_gateway(shop, coordinator, output=tmp_path / "log", env=environment)

    with psycopg.connect(shop.url("plain", gateway.port)) as connection:
        assert connection.execute("SELECT 1").fetchone() == (1,)
    assert "missing.pem" in gateway.printed()

"""An OpenTelemetry (OTLP) server that stores the spans it receives. It requires TLS with a client certificate."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import grpc
from kit import until
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2 as messages
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2_grpc as service


@dataclass(frozen=True)
class Span:
    trace: int
    id: bytes
    parent: bytes
    #: The name of the sending service and the name of the span, as in "shop: pactum commit".
    name: str
    attributes: dict[str, str]
    is_error: bool


class Receiver:
    def __init__(self, certificates: Path) -> None:
        self.spans: list[Span] = []
        key, chain, authority = ((certificates / name).read_bytes() for name in ("server.key", "server.pem", "ca.pem"))
        tls = grpc.ssl_server_credentials([(key, chain)], authority, require_client_auth=True)

        self.server = grpc.server(ThreadPoolExecutor(2))
        service.add_TraceServiceServicer_to_server(self, self.server)
        self.port = self.server.add_secure_port("127.0.0.1:0", tls)
        self.server.start()

    def Export(self, request: messages.ExportTraceServiceRequest, _: object) -> messages.ExportTraceServiceResponse:
        for batch in request.resource_spans:
            [sender] = (each.value.string_value for each in batch.resource.attributes if each.key == "service.name")
            for span in (span for scope in batch.scope_spans for span in scope.spans):
                attributes = {each.key: each.value.string_value for each in span.attributes}
                trace, is_error = (
                    int.from_bytes(span.trace_id, "big"),
                    span.status.code == span.status.STATUS_CODE_ERROR,
                )
                name = f"{sender}: {span.name}"
                self.spans.append(Span(trace, span.span_id, span.parent_span_id, name, attributes, is_error))
        return messages.ExportTraceServiceResponse()

    def expect(self, trace: int, *lines: str) -> list[Span]:
        """Waits until a trace has the spans in `lines`, and every span's parent has arrived. Returns all its spans.

        Each line has the form "parent's name > span's name". If the span has a resource, an outcome or an error, these
        follow after commas, as in "test: request > test: pactum commit, aborted, error".
        """

        def found() -> set[str]:
            spans = {span.id: span for span in self.spans if span.trace == trace}
            return {_line(spans.get(span.parent), span) for span in spans.values() if span.parent}

        def is_whole(found: set[str]) -> bool:
            return found >= set(lines) and not any(line.startswith("?") for line in found)

        until(f"the trace has {lines}", found, is_whole)
        return [span for span in self.spans if span.trace == trace]


def _line(parent: Span | None, span: Span) -> str:
    facts = [span.attributes[key] for key in ("pactum.resource", "pactum.outcome") if key in span.attributes]
    return ", ".join([f"{parent.name if parent else '?'} > {span.name}", *facts, *(["error"] * span.is_error)])

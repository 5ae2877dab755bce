"""Makes a global transaction a part of the current trace, if the project uses OpenTelemetry.

This package never imports OpenTelemetry: a project that has not imported it has no trace.
"""

import sys
import uuid
from contextlib import suppress
from typing import Any


def _api_if_sampled() -> Any:
    """The module `opentelemetry.trace` if the current span is sampled, and otherwise None."""
    api: Any = sys.modules.get("opentelemetry.trace")
    # Another thread may be in the middle of its import.
    is_sampled = hasattr(api, "get_current_span") and api.get_current_span().get_span_context().trace_flags.sampled
    return api if is_sampled else None


def comment() -> str:
    """Tells the gateway the current span if it follows `pactum.begin`. Older gateways ignore it."""
    if not (api := _api_if_sampled()):
        return ""
    span = api.get_current_span().get_span_context()
    return f" /*traceparent='00-{span.trace_id:032x}-{span.span_id:016x}-01'*/"


class EndSpan:
    """The span of a transaction's end. It records nothing without a `context` at the gateway, or without a trace.

    An exception of a span processor is ignored: it must not change what the project learns of its transaction.
    """

    def __init__(self, name: str, context: str | None) -> None:
        self._span: Any = None
        self._api: Any = _api_if_sampled() if context else None
        if context and self._api:
            with suppress(Exception):
                attributes = {"pactum.gid": str(uuid.UUID(context.split("-")[1]))}
                tracer = self._api.get_tracer("pactum_django")
                self._span = tracer.start_span(name, kind=self._api.SpanKind.CLIENT, attributes=attributes)

    def end(self, outcome: str, cause: BaseException | None, *, is_error: bool = False) -> None:
        if self._span is None:
            return
        with suppress(Exception):
            self._span.set_attribute("pactum.outcome", outcome)
            if cause is not None:
                self._span.set_attribute("pactum.reason", reason := f"{type(cause).__name__}: {cause}")
                if is_error:
                    self._span.set_status(self._api.StatusCode.ERROR, reason)
            self._span.end()

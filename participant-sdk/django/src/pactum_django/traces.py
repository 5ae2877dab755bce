"""Makes a global transaction a part of the current trace, if the project uses OpenTelemetry.

This package never imports OpenTelemetry itself. If the project has not imported it, there is no trace to join.
"""

import sys
import uuid
from contextlib import suppress
from typing import Any


def _api_if_sampled() -> Any:
    """The module `opentelemetry.trace` if the current span is sampled, and otherwise None."""
    api: Any = sys.modules.get("opentelemetry.trace")
    # Check the attribute, because another thread may still be importing the module.
    is_sampled = hasattr(api, "get_current_span") and api.get_current_span().get_span_context().trace_flags.sampled
    return api if is_sampled else None


def traceparent() -> str:
    """The current span, which the gateway gets when a branch is opened. Empty if there is none."""
    if not (api := _api_if_sampled()):
        return ""
    span = api.get_current_span().get_span_context()
    return f"00-{span.trace_id:032x}-{span.span_id:016x}-01"


class EndSpan:
    """The span that covers the commit or abort of a transaction.

    It records nothing if there is no trace, or if `context` is None because the transaction never began at the gateway.
    Exceptions of span processors are ignored, so that they cannot hide or change the transaction's result.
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

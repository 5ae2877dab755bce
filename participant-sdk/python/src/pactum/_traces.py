"""Makes a transaction a part of the current trace, if the program uses OpenTelemetry.

The SDK never imports OpenTelemetry itself. If the program has not imported it, there is no trace to join.
"""

import contextlib
import sys
from collections.abc import Iterator
from typing import Any

from .errors import Aborted, HeuristicOutcome, Refused


class Trace:
    """The sampled span in which a transaction has begun."""

    def __init__(self, api: Any, parent: Any) -> None:
        self._api, self._parent = api, parent

    @classmethod
    def current(cls) -> Trace | None:
        api: Any = sys.modules.get("opentelemetry.trace")
        # Check the attribute, because another thread may still be importing the module.
        if not hasattr(api, "get_current_span"):
            return None
        span = api.get_current_span()
        return cls(api, span) if span.get_span_context().trace_flags.sampled else None

    @property
    def traceparent(self) -> str:
        context = self._parent.get_span_context()
        return f"00-{context.trace_id:032x}-{context.span_id:016x}-01"

    @contextlib.contextmanager
    def ending(self, gid: str, error: BaseException | None) -> Iterator[None]:
        """Records a span for the commit, or for the abort if `error` is given. This may run in another thread."""
        span = self._start("pactum commit" if error is None else "pactum abort")
        try:
            yield
        except BaseException as failure:
            self._end(span, gid, _outcome_after(failure), failure, is_error=True)
            raise
        self._end(span, gid, "committed" if error is None else "aborted", error, is_error=False)

    def _start(self, name: str) -> Any:
        # Ignore exceptions of span processors, which must not hide or change the transaction's result.
        with contextlib.suppress(Exception):
            parent = self._api.set_span_in_context(self._parent)
            return self._api.get_tracer("pactum").start_span(name, parent, self._api.SpanKind.CLIENT)
        return self._api.INVALID_SPAN

    def _end(self, span: Any, gid: str, outcome: str, cause: BaseException | None, *, is_error: bool) -> None:
        with contextlib.suppress(Exception):
            span.set_attributes({"pactum.gid": gid, "pactum.outcome": outcome})
            if cause is not None:
                span.set_attribute("pactum.reason", reason := f"{type(cause).__name__}: {cause}")
                if is_error:
                    span.set_status(self._api.StatusCode.ERROR, reason)
            span.end()


def _outcome_after(failure: BaseException) -> str:
    if isinstance(failure, HeuristicOutcome):
        return "heuristic"
    return "aborted" if isinstance(failure, Aborted | Refused) else "unknown"

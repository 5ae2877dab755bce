package pactum.spring;

import io.opentelemetry.api.trace.Span;
import org.jspecify.annotations.Nullable;
import org.springframework.util.ClassUtils;

/** Finds the current span, if the application has OpenTelemetry. */
final class Traces {
    private static final boolean HAS_OPEN_TELEMETRY =
            ClassUtils.isPresent("io.opentelemetry.api.trace.Span", Traces.class.getClassLoader());

    private Traces() {}

    static @Nullable String orCurrent(@Nullable String traceparent) {
        if (traceparent != null || !HAS_OPEN_TELEMETRY) {
            return traceparent;
        }

        var span = Span.current().getSpanContext();
        var flags = span.getTraceFlags().asHex();
        return span.isValid() ? String.join("-", "00", span.getTraceId(), span.getSpanId(), flags) : null;
    }
}

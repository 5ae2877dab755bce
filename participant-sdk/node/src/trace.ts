let openTelemetry: typeof import("@opentelemetry/api") | undefined;
try {
  openTelemetry = require("@opentelemetry/api");
} catch {
  // OpenTelemetry is optional.
}

export function activeTraceparent(): string | undefined {
  const span = openTelemetry?.trace.getSpanContext(openTelemetry.context.active());
  if (!span || !openTelemetry?.trace.isSpanContextValid(span)) return undefined;
  return `00-${span.traceId}-${span.spanId}-${span.traceFlags.toString(16).padStart(2, "0")}`;
}

//! Finds the current span, and records Pactum's spans, with the feature `opentelemetry`.
//!
//! Spans go to the subscriber of `tracing` if that has the layer of `tracing-opentelemetry`, and otherwise to the
//! global tracer provider. Both ways are needed, because many programs set up only one of them.

use opentelemetry::trace::{
    SpanContext, SpanId, SpanKind, Status, TraceContextExt as _, TraceFlags, TraceId, TraceState, Tracer as _,
};
use opentelemetry::{Context, KeyValue, global};
#[cfg(feature = "embedded-lean")]
use pactum_coordinator::trace as coordinator;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

/// The `traceparent` of the current span, or `None` if that span is not sampled.
pub(super) fn current_traceparent() -> Option<String> {
    let of = |context: &Context| Some(context.span().span_context().clone()).filter(SpanContext::is_valid);
    // A program can configure the layer of `tracing-opentelemetry` not to update OpenTelemetry's current context. In
    // that case, ask the current span of `tracing`.
    let span = Context::map_current(of).or_else(|| of(&tracing::Span::current().context()))?;
    span.is_sampled().then(|| format!("00-{}-{}-01", span.trace_id(), span.span_id()))
}

/// A span that has not ended. A panic of the subscriber or an exporter loses the span, and does not reach the caller.
pub(super) struct Span {
    context: Context,
    /// The `tracing` span to which `context` belongs. `None` if the span went to the global tracer provider instead.
    of_layer: Option<tracing::Span>,
}

impl Span {
    /// Starts the span of a call to a coordinator, if `traceparent` is sampled.
    pub(super) fn beneath(traceparent: &str, name: &'static str) -> Option<Self> {
        let mut parts = traceparent.split('-').skip(1);
        let (trace, span) = (TraceId::from_hex(parts.next()?).ok()?, SpanId::from_hex(parts.next()?).ok()?);
        let flags = TraceFlags::new(u8::from_str_radix(parts.next()?, 16).ok()?);
        flags.is_sampled().then(|| Self::start(name, SpanKind::Client, Some(sampled(trace, span, false))))?
    }

    fn start(name: &'static str, kind: SpanKind, parent: Option<SpanContext>) -> Option<Self> {
        let parent = parent.map_or_else(Context::new, |it| Context::new().with_remote_span_context(it));
        let mut started = None;
        tracing::or_drop(|| {
            let span = tracing::info_span!(target: "pactum::trace", parent: None, "pactum", otel.name = name, otel.kind = ?kind);
            started = Some(if span.set_parent(parent.clone()).is_ok() {
                Self { context: span.context(), of_layer: Some(span) }
            } else {
                let tracer = global::tracer("pactum");
                let span = tracer.span_builder(name).with_kind(kind).start_with_context(&tracer, &parent);
                Self { context: parent.with_span(span), of_layer: None }
            });
        });
        started
    }

    pub(super) fn end(self, attributes: Vec<(&'static str, String)>, error: Option<String>) {
        let span = self.context.span();
        span.set_attributes(attributes.into_iter().map(|(key, value)| KeyValue::new(key, value)));
        span.set_status(error.map_or(Status::Unset, Status::error));
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        tracing::or_drop(|| {
            self.context.span().end();
            self.of_layer = None;
        });
    }
}

fn sampled(trace: TraceId, span: SpanId, is_remote: bool) -> SpanContext {
    SpanContext::new(trace, span, TraceFlags::SAMPLED, is_remote, TraceState::NONE)
}

/// Returns the tracer with which a coordinator that is embedded in this process records its spans.
#[cfg(feature = "embedded-lean")]
pub(crate) fn tracer() -> coordinator::Tracer {
    let context =
        |trace, span, is_remote| sampled(TraceId::from_bytes(trace), SpanId::from_bytes(span), is_remote);

    coordinator::Tracer::with_start(move |draft| {
        let kind = match draft.kind {
            coordinator::SpanKind::Server => SpanKind::Server,
            coordinator::SpanKind::Client => SpanKind::Client,
            coordinator::SpanKind::Internal => SpanKind::Internal,
        };
        let parent = draft.parent.map(|parent| context(draft.id.trace, parent, draft.parent_is_remote));
        let Some(span) = Span::start(draft.name, kind, parent) else {
            return coordinator::Started { id: draft.id, end: Box::new(drop) };
        };
        for link in &draft.links {
            span.context.span().add_link(context(link.trace, link.span, true), Vec::new());
        }

        let own = span.context.span().span_context().clone();
        coordinator::Started {
            id: coordinator::SpanRef { trace: own.trace_id().to_bytes(), span: own.span_id().to_bytes() },
            end: Box::new(move |ended| span.end(ended.attributes, ended.error)),
        }
    })
}

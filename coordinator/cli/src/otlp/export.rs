//! With the feature `otlp`: converts spans for the exporter.

use std::sync::Arc;

use opentelemetry::trace::{Link, SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{BatchSpanProcessor, SpanData, SpanEvents, SpanLinks, SpanProcessor};
use pactum_coordinator::trace::{Span, SpanKind as Kind, SpanRef, Tracer};

use super::Otlp;
use crate::failure::Failure;

/// The service name in traces, unless `OTEL_SERVICE_NAME` is set.
const SERVICE: &str = "pactum";

/// Sends spans. `None` if no collector is configured.
#[derive(Debug)]
pub(crate) struct Spans(Option<Arc<BatchSpanProcessor>>);

impl Otlp {
    /// Starts to send spans, if the option or `OTEL_EXPORTER_OTLP_TRACES_ENDPOINT` names a collector. Must be
    /// called on a tokio runtime.
    pub(crate) fn start(&self) -> Result<Spans, Failure> {
        let is_set = |name: &str| std::env::var(name).is_ok_and(|text| !text.is_empty());
        let endpoint = self.otlp_endpoint.as_ref().filter(|endpoint| !endpoint.is_empty());
        if endpoint.is_none() && !is_set("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") {
            return Ok(Spans(None));
        }
        let mut builder = SpanExporter::builder().with_tonic();
        if let Some(endpoint) = endpoint {
            builder = builder.with_endpoint(endpoint);
        }
        let exporter = builder.build().map_err(|error| {
            Failure::usage("cannot send spans to this address")
                .because(&error)
                .next("give the address of an OpenTelemetry collector, like http://127.0.0.1:4317")
        })?;
        let mut resource =
            Resource::builder().with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")));
        if !is_set("OTEL_SERVICE_NAME") {
            resource = resource.with_service_name(SERVICE);
        }
        let mut processor = BatchSpanProcessor::builder(exporter).build();
        processor.set_resource(&resource.build());
        Ok(Spans(Some(Arc::new(processor))))
    }
}

impl Spans {
    /// The tracer for the coordinator, which passes the spans to the exporter.
    pub(crate) fn tracer(&self) -> Tracer {
        match &self.0 {
            None => Tracer::default(),
            Some(processor) => {
                let processor = Arc::clone(processor);
                Tracer::new(move |span| processor.on_end(exported(span)))
            }
        }
    }

    /// Sends the remaining spans, within the exporter's own timeout.
    pub(crate) async fn stop(self) {
        let Some(processor) = self.0 else { return };
        // `shutdown` blocks until the exporter's thread ends, and that thread needs this runtime.
        match tokio::task::spawn_blocking(move || processor.shutdown()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "the last spans could not be sent"),
            Err(error) => tracing::warn!(%error, "the last spans could not be sent"),
        }
    }
}

fn context(span: SpanRef, is_remote: bool) -> SpanContext {
    let (trace, own) = (TraceId::from_bytes(span.trace), SpanId::from_bytes(span.span));
    SpanContext::new(trace, own, TraceFlags::SAMPLED, is_remote, TraceState::NONE)
}

/// Converts a span for the exporter.
fn exported(span: Span) -> SpanData {
    let Span { id, parent, parent_is_remote, links, name, kind, start, end, attributes, error } = span;
    let links_of = links.into_iter().map(|link| Link::new(context(link, true), Vec::new(), 0));
    let mut links = SpanLinks::default();
    links.links.extend(links_of);
    SpanData {
        span_context: context(id, false),
        parent_span_id: parent.map_or(SpanId::INVALID, SpanId::from_bytes),
        parent_span_is_remote: parent_is_remote,
        span_kind: match kind {
            Kind::Server => SpanKind::Server,
            Kind::Client => SpanKind::Client,
            Kind::Internal => SpanKind::Internal,
        },
        name: name.into(),
        start_time: start,
        end_time: end,
        attributes: attributes.into_iter().map(|(key, value)| KeyValue::new(key, value)).collect(),
        dropped_attributes_count: 0,
        events: SpanEvents::default(),
        links,
        status: error.map_or(Status::Unset, Status::error),
        instrumentation_scope: InstrumentationScope::builder("pactum_coordinator")
            .with_version(env!("CARGO_PKG_VERSION"))
            .build(),
    }
}

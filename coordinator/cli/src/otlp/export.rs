//! With the feature `otlp`: sets the global tracer provider, which the coordinator and the gateway's SDK use.

use opentelemetry::KeyValue;
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider};
use pactum_coordinator::trace::Tracer;

use super::failures::Logged;
use super::{Otlp, collector};
use crate::failure::Failure;

/// The service name in traces, unless `OTEL_SERVICE_NAME` or `OTEL_RESOURCE_ATTRIBUTES` has one.
const SERVICE: &str = "pactum";

/// Sends spans. `None` if no collector is configured.
#[derive(Debug, Default)]
pub(crate) struct Spans(Option<SdkTracerProvider>);

impl Otlp {
    /// Starts to send spans, if the option or a variable names a collector. Must be called on a tokio runtime.
    pub(crate) fn start(&self) -> Result<Spans, Failure> {
        let Some(url) = collector::url(self.otlp_endpoint.as_deref()) else { return Ok(Spans(None)) };

        let mut builder = SpanExporter::builder().with_tonic().with_endpoint(&url);
        if url.to_ascii_lowercase().starts_with("https://") {
            builder = builder.with_tls_config(collector::tls()?);
        }
        let exporter = builder.build().map_err(|error| {
            Failure::usage("cannot send spans to this address")
                .because(&error)
                .next("give the address of an OpenTelemetry collector, like http://127.0.0.1:4317")
        })?;

        let mut resource =
            Resource::builder().with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")));
        let attributes = collector::variable("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();
        let is_named =
            attributes.split(',').any(|pair| pair.split('=').next().map(str::trim) == Some("service.name"));
        if !is_named && collector::variable("OTEL_SERVICE_NAME").is_none() {
            resource = resource.with_service_name(SERVICE);
        }

        // The application has sampled already: only its traced transactions start spans.
        let provider = SdkTracerProvider::builder()
            .with_sampler(Sampler::AlwaysOn)
            .with_resource(resource.build())
            .with_batch_exporter(Logged::new(exporter, &url))
            .build();
        opentelemetry::global::set_tracer_provider(provider.clone());
        Ok(Spans(Some(provider)))
    }
}

impl Spans {
    /// The tracer for the coordinator, which passes the spans to the exporter.
    pub(crate) fn tracer(&self) -> Tracer {
        if self.0.is_some() { pactum::embedded::tracer() } else { Tracer::default() }
    }

    /// Sends the remaining spans, within the exporter's own timeout.
    pub(crate) async fn stop(self) {
        let Some(provider) = self.0 else { return };
        // `shutdown` blocks until the exporter's thread ends, and that thread needs this runtime.
        match tokio::task::spawn_blocking(move || provider.shutdown()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "the last spans could not be sent"),
            Err(error) => tracing::warn!(%error, "the last spans could not be sent"),
        }
    }
}

//! Exports the coordinator's trace spans to an OpenTelemetry collector (OTLP over gRPC).
//!
//! Only with the feature `otlp`. Without it the option does not exist, and no OpenTelemetry crate is linked. The
//! coordinator passes finished spans as plain data. This module converts them for the exporter, which sends them in
//! batches from its own thread. If the collector is unavailable or slow, spans are dropped and nothing waits.

#[cfg(not(feature = "otlp"))]
mod absent;
#[cfg(feature = "otlp")]
mod export;

use clap::Args;

/// The collector that receives the spans.
#[derive(Debug, Default, Args)]
pub(crate) struct Otlp {
    /// Send spans of traced transactions to this OpenTelemetry collector (gRPC), for example
    /// <http://127.0.0.1:4317>. Other OTEL_ variables apply too
    #[cfg(feature = "otlp")]
    #[arg(long, env = "OTEL_EXPORTER_OTLP_ENDPOINT", value_name = "URL")]
    otlp_endpoint: Option<String>,
}

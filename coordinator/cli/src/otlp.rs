//! Exports trace spans to an OpenTelemetry collector (OTLP over gRPC).
//!
//! The export needs the Cargo feature `otlp`. Without that feature, the option `--otlp-endpoint` does not exist, and no
//! OpenTelemetry crate is linked. The exporter sends spans in batches from its own thread. If the collector is
//! unavailable or slow, spans are dropped and nothing waits.

#[cfg(not(feature = "otlp"))]
mod absent;
#[cfg(feature = "otlp")]
mod collector;
#[cfg(feature = "otlp")]
mod export;
#[cfg(feature = "otlp")]
mod failures;

use clap::Args;

#[cfg(not(feature = "otlp"))]
use self::absent::Spans;
#[cfg(feature = "otlp")]
use self::export::Spans;

/// The collector that receives the spans.
#[derive(Debug, Default, Args)]
pub(crate) struct Otlp {
    /// Send spans of traced transactions to this OpenTelemetry collector (gRPC), for example
    /// <http://127.0.0.1:4317>. Other OTEL_ variables apply too
    #[cfg(feature = "otlp")]
    #[arg(long, env = "OTEL_EXPORTER_OTLP_ENDPOINT", value_name = "URL")]
    otlp_endpoint: Option<String>,
}

impl Otlp {
    /// Starts the export of spans. If the settings cannot be used, logs a warning and exports nothing. A gateway often
    /// shares the environment variables of its application, and these may be meant for another exporter.
    pub(crate) fn start_or_warn(&self) -> Spans {
        self.start().inspect_err(|error| tracing::warn!(%error, "no spans will be sent")).unwrap_or_default()
    }
}

//! Without the feature `otlp`: spans are dropped.

use pactum_coordinator::trace::Tracer;

use super::Otlp;
use crate::failure::Failure;

/// Drops all spans.
#[derive(Debug, Default)]
pub(crate) struct Spans;

impl Otlp {
    /// Does nothing without the feature.
    #[allow(clippy::unnecessary_wraps, clippy::unused_self, reason = "as with the feature")]
    pub(crate) fn start(&self) -> Result<Spans, Failure> {
        Ok(Spans)
    }
}

impl Spans {
    /// The tracer for the coordinator.
    #[allow(clippy::unused_self, reason = "as with the feature")]
    pub(crate) fn tracer(&self) -> Tracer {
        Tracer::default()
    }

    /// Does nothing without the feature.
    #[allow(clippy::unused_async, clippy::unused_self, reason = "as with the feature")]
    pub(crate) async fn stop(self) {}
}

//! Logs the exports that fail, at most once a minute.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SpanData, SpanExporter};

const WARN_EVERY: Duration = Duration::from_mins(1);

/// An exporter whose failures are logged.
#[derive(Debug)]
pub(super) struct Logged<E> {
    exporter: E,
    /// The collector's host and port. Its URL could contain a password.
    collector: String,
    failures: Mutex<Failures>,
}

impl<E> Logged<E> {
    pub(super) fn new(exporter: E, url: &str) -> Self {
        let uri = url.parse::<http::Uri>().unwrap_or_default();
        let collector = uri.authority().and_then(|it| it.as_str().rsplit('@').next()).unwrap_or_default();
        Self { exporter, collector: collector.to_owned(), failures: Mutex::default() }
    }
}

impl<E: SpanExporter> SpanExporter for Logged<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let (spans, collector) = (batch.len(), &self.collector);
        let result = self.exporter.export(batch).await;

        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        if let Err(error) = &result {
            if let Some(dropped) = failures.failed(spans, Instant::now()) {
                tracing::warn!(collector, dropped, %error, "spans could not be sent to the collector");
            }
        } else if let Some(dropped) = failures.succeeded() {
            tracing::info!(collector, dropped, "the collector takes spans again");
        }
        result
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

/// Decides which exports are logged. Each line counts the spans that were dropped since the line before it.
#[derive(Debug, Default)]
struct Failures {
    warned: Option<Instant>,
    /// Whether the last line was a warning.
    is_failing: bool,
    dropped: usize,
}

impl Failures {
    /// Returns the count for a warning, if one is due.
    fn failed(&mut self, spans: usize, now: Instant) -> Option<usize> {
        self.dropped += spans;
        if self.warned.is_some_and(|warned| now < warned + WARN_EVERY) {
            return None;
        }

        (self.warned, self.is_failing) = (Some(now), true);
        Some(std::mem::take(&mut self.dropped))
    }

    /// Returns the count for the line that follows a warning.
    fn succeeded(&mut self) -> Option<usize> {
        std::mem::take(&mut self.is_failing).then(|| std::mem::take(&mut self.dropped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_collector_that_comes_and_goes_causes_two_lines_a_minute_which_count_all_spans() {
        let (mut failures, start) = (Failures::default(), Instant::now());
        assert_eq!(failures.succeeded(), None);

        assert_eq!(failures.failed(1, start), Some(1));
        assert_eq!(failures.failed(2, start), None);
        assert_eq!(failures.succeeded(), Some(2));

        assert_eq!(failures.failed(4, start + WARN_EVERY / 2), None);
        assert_eq!(failures.succeeded(), None);
        assert_eq!(failures.failed(8, start + WARN_EVERY), Some(12));
    }
}

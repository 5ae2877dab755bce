//! Logs a warning when spans cannot be sent to the trace collector, at most once a minute.

use std::time::{Duration, Instant};

use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use parking_lot::Mutex;

const WARN_EVERY: Duration = Duration::from_mins(1);

/// An exporter whose failures are logged.
#[derive(Debug)]
pub(super) struct Logged<E> {
    exporter: E,
    /// The collector's host and port. The whole URL is not logged, because it could contain a password.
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

        let mut failures = self.failures.lock();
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

/// Limits how often failed exports are logged. Each log line reports how many spans were dropped since the previous line.
#[derive(Debug, Default)]
struct Failures {
    warned: Option<Instant>,
    /// Whether a warning was logged, and no export has succeeded since.
    is_failing: bool,
    dropped: usize,
}

impl Failures {
    /// Records that an export of `spans` spans has failed. If a warning is due, returns the number of dropped spans to report.
    fn failed(&mut self, spans: usize, now: Instant) -> Option<usize> {
        self.dropped += spans;
        if self.warned.is_some_and(|warned| now < warned + WARN_EVERY) {
            return None;
        }

        (self.warned, self.is_failing) = (Some(now), true);
        Some(std::mem::take(&mut self.dropped))
    }

    /// Records that an export has succeeded. If it is the first since a warning, returns the number of dropped spans to report.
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

//! A histogram of latencies from a microsecond to a minute.

use std::time::Duration;

use hdrhistogram::Histogram;

/// Latencies, with three significant digits.
#[derive(Debug)]
pub struct Latencies(Histogram<u64>);

impl Default for Latencies {
    fn default() -> Self {
        let minute_us = 60_000_000;
        Self(Histogram::new_with_bounds(1, minute_us, 3).expect("the bounds are far enough apart"))
    }
}

impl Latencies {
    /// Adds a latency. Longer ones count as a minute.
    pub fn record(&mut self, took: Duration) {
        self.0.saturating_record(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
    }

    /// Adds all latencies of another histogram.
    pub fn add(&mut self, other: &Self) {
        self.0.add(&other.0).expect("all have the same bounds");
    }

    /// A quantile in milliseconds.
    pub fn quantile_ms(&self, quantile: f64) -> f64 {
        self.0.value_at_quantile(quantile) as f64 / 1000.0
    }
}

//! The metrics of an outbox. They are read from the database, so they also show a destination that has no relay.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::outbox::{Backlog, Outbox, OutboxError};

type Metric = (&'static str, &'static str, fn(&Backlog) -> u64);

const METRICS: [Metric; 4] = [
    ("pactum_messages_waiting", "Committed messages that were not delivered yet", |it| it.waiting),
    ("pactum_messages_oldest_seconds", "The age of the oldest of them", |it| {
        it.oldest.unwrap_or_default().as_secs()
    }),
    ("pactum_messages_rejected", "Messages whose last try was rejected", |it| it.rejected),
    ("pactum_messages_relay", "Whether a relay serves the destination", |it| it.has_relay.into()),
];

impl Outbox {
    /// The content type of [`metrics`](Self::metrics).
    pub const METRICS_FORMAT: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

    /// The [backlog](Self::backlog) as a page for Prometheus.
    ///
    /// # Errors
    /// The outbox cannot be read.
    pub async fn metrics(&self) -> Result<String, OutboxError> {
        let (backlog, mut registry, mut page) = (self.backlog().await?, Registry::default(), String::new());
        for (name, help, value) in METRICS {
            let family = Family::<[(&str, String); 1], Gauge<u64, AtomicU64>>::default();
            for backlog in &backlog {
                family.get_or_create(&[("destination", backlog.destination.clone())]).set(value(backlog));
            }
            registry.register(name, help, family);
        }
        // Writing to a String cannot fail.
        prometheus_client::encoding::text::encode(&mut page, &registry).ok();
        Ok(page)
    }
}

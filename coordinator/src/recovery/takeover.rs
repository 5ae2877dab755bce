//! Takes over our share of the unfinished commits of ended incarnations.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

use super::Membership;
use super::scan::Scan;
use crate::decision_log::causes::chain;
use crate::lifecycle::Lifecycle;
use crate::metrics::Metrics;
use crate::observe::Observer;
use crate::registry::Registry;
use crate::shard::Shards;
use crate::shard::log_client::LogClient;

/// The health service's name for recovery. Its status is *not serving* while a record cannot be read.
const RECOVERY_HEALTH: &str = "pactum.recovery";

/// Reads unfinished commits and hands them to the shards. It is a separate task, so that it never delays heartbeats.
pub(crate) struct Takeover {
    pub(crate) log_client: LogClient,
    pub(crate) shards: Arc<Shards>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) metrics: Metrics,
    pub(crate) health: tonic_health::server::HealthReporter,
    pub(crate) observer: Observer,
    /// How often to look for ended incarnations.
    pub(crate) period: Duration,
    /// The least time between two readings of the listed commits.
    pub(crate) look_again: Duration,
    /// See [`Config::transactions_open_max`](crate::Config::transactions_open_max).
    pub(crate) open_max: usize,
}

impl Takeover {
    /// Runs as long as the coordinator. `members` is `None` while we have no incarnation.
    pub(crate) async fn run(self, mut members: watch::Receiver<Option<Membership>>) {
        let mut scan = Scan::new(&self);
        let mut looks = interval(self.period);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut failed = false;
        loop {
            tokio::select! {
                _ = looks.tick() => {}
                Ok(()) = members.changed() => {}
            }
            let Some(now) = members.borrow_and_update().clone() else { continue };
            let changed = || members.has_changed().unwrap_or(false);
            let run = scan.run(&now, &changed).await;
            if let Err(error) = &run {
                // Logged once; the next round tries again.
                if !failed {
                    tracing::warn!(error = %chain(error), "recovery waits for the log");
                }
            }
            failed = run.is_err();
            self.metrics.recovery_ran(!failed);
            self.lifecycle.recovery_stands(failed || scan.is_behind(), scan.stuck());
            let status = if scan.stuck() > 0 {
                tonic_health::ServingStatus::NotServing
            } else {
                tonic_health::ServingStatus::Serving
            };
            self.health.set_service_status(RECOVERY_HEALTH, status).await;
        }
    }
}

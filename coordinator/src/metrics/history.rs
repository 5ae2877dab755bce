//! The figures of the last hour, for the console. Without them an operator could see a trend only in another system.
//!
//! Every ten seconds the counters are compared with those of ten seconds ago. A ring keeps the differences.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use pactum_proto::v1;
use pactum_timers::coordinator::SAMPLE_PERIOD;
use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, interval};

use super::histogram::{Counts, Histogram};
use super::{Ended, Metrics, Phase};

/// An hour.
const SAMPLES_MAX: usize = 360;

/// The samples, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct History(Arc<Mutex<VecDeque<v1::HistorySample>>>);

/// Counters at one moment.
#[derive(Debug)]
struct Totals {
    committed: u64,
    aborted: u64,
    commits: Option<Counts>,
    appends: Option<Counts>,
}

impl Totals {
    fn now(metrics: &Metrics) -> Self {
        let shards = metrics.shards().clone();
        let count = |ended| shards.iter().map(|shard| shard.count_of(ended)).sum::<u64>();
        Self {
            committed: count(Ended::Committed) + count(Ended::ReadOnly),
            aborted: count(Ended::Aborted),
            commits: Histogram::total(shards.iter().map(|shard| shard.phase(Phase::Commit))),
            appends: Histogram::total(std::iter::once(&metrics.0.append_duration)),
        }
    }

    /// What has happened since `before`.
    fn since(&self, before: &Self, in_doubt: u64) -> v1::HistorySample {
        let quantiles = |now: &Option<Counts>, before: &Option<Counts>| {
            let since = now.as_ref()?.since(before.as_ref()?);
            Some([0.5, 0.99].map(|quantile| {
                let seconds = since.quantile(quantile)?;
                Duration::from_secs_f64(seconds).try_into().ok()
            }))
        };
        let [commit_p50, commit_p99] = quantiles(&self.commits, &before.commits).unwrap_or_default();
        let [log_p50, log_p99] = quantiles(&self.appends, &before.appends).unwrap_or_default();
        v1::HistorySample {
            committed: self.committed.saturating_sub(before.committed),
            aborted: self.aborted.saturating_sub(before.aborted),
            in_doubt,
            commit_p50,
            commit_p99,
            log_p50,
            log_p99,
        }
    }
}

impl History {
    /// Takes samples until the coordinator stops.
    pub(crate) async fn follow(self, metrics: Metrics) {
        let mut ticks = interval(SAMPLE_PERIOD.get());
        // If the process was stopped for a while, the next sample covers that time.
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks.tick().await;
        let mut before = Totals::now(&metrics);
        loop {
            ticks.tick().await;
            let now = Totals::now(&metrics);
            let in_doubt = metrics.shards().iter().map(|shard| shard.in_doubt()).sum();
            self.add(now.since(&before, in_doubt));
            before = now;
        }
    }

    /// Whether one in a hundred writes took longer than `limit`, in each period of that time.
    pub(crate) fn is_log_slower_than(&self, limit: Duration, time: Duration) -> bool {
        let periods =
            usize::try_from(time.as_millis() / SAMPLE_PERIOD.get().as_millis().max(1)).unwrap_or(usize::MAX);
        let is_slow = |sample: &&v1::HistorySample| {
            sample.log_p99.and_then(|p99| Duration::try_from(p99).ok()) > Some(limit)
        };
        self.0.lock().iter().rev().take_while(is_slow).count() >= periods
    }

    /// For the admin service.
    pub(crate) fn response(&self) -> v1::GetHistoryResponse {
        v1::GetHistoryResponse {
            period: SAMPLE_PERIOD.get().try_into().ok(),
            samples: self.0.lock().iter().copied().collect(),
        }
    }

    fn add(&self, sample: v1::HistorySample) {
        let mut samples = self.0.lock();
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(sample);
    }
}

#[cfg(test)]
mod tests {
    use pactum_core::vote::{AbortKind, AbortReason};

    use super::*;

    #[test]
    fn a_sample_has_what_happened_since_the_last_one() {
        let metrics = Metrics::default();
        let shard = metrics.of_shard();
        shard.ended(Ended::Committed);
        shard.took(Phase::Commit, Duration::from_secs(9));
        let before = Totals::now(&metrics);
        for _ in 0..3 {
            shard.ended(Ended::Committed);
            shard.took(Phase::Commit, Duration::from_millis(2));
        }
        shard.aborted(&AbortReason::new(AbortKind::Requested, ""));
        let sample = Totals::now(&metrics).since(&before, 7);
        assert_eq!((sample.committed, sample.aborted, sample.in_doubt), (3, 1, 7));
        let p99 = Duration::try_from(sample.commit_p99.unwrap()).unwrap();
        assert!((Duration::from_millis(1)..=Duration::from_micros(2500)).contains(&p99), "{p99:?}");
        assert_eq!(sample.log_p50, None, "nothing was written");
    }

    #[test]
    fn only_the_last_hour_is_kept() {
        let history = History::default();
        for committed in 0..400 {
            history.add(v1::HistorySample { committed, ..v1::HistorySample::default() });
        }
        let samples = history.response().samples;
        assert_eq!((samples.len(), samples[0].committed, samples[359].committed), (360, 40, 399));
    }
}

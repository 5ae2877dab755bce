//! Counts recent aborts by reason, and tracks the resources at which transactions keep failing through no fault of the
//! application.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use pactum_core::vote::AbortReason;
use pactum_guards::failures::{Series, is_about_data, sqlstate};
use pactum_proto::v1;
use tokio::time::Instant;

use super::resources::ResourceMeter;
use super::shards::label;

/// Aborts are counted in periods of this length, and a period is dropped when it is an hour old.
const PERIOD: Duration = Duration::from_mins(5);
const RECENT: Duration = Duration::from_hours(1);

/// The limit on the number of groups of aborts with the same reason. An abort that would need a further group is
/// counted only in the metrics.
const GROUPS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Aborts {
    /// The recent aborts, grouped by reason, resource and SQLSTATE.
    groups: Mutex<BTreeMap<GroupKey, Group>>,
    /// The current series of failures at each resource. The map cannot grow without limit, because only a limited
    /// number of resources get metrics (a `ResourceMeter`).
    failures: Mutex<BTreeMap<Arc<str>, Failures>>,
}

type GroupKey = (&'static str, Option<Arc<str>>, String);

#[derive(Debug)]
struct Group {
    /// The start of each period, and the number of aborts in it.
    periods: VecDeque<(Instant, u64)>,
    last_at: SystemTime,
    message: Arc<str>,
}

/// A series of failures at one resource.
#[derive(Clone, Debug)]
pub(crate) struct Failures {
    pub(crate) meter: Arc<ResourceMeter>,
    pub(crate) series: Series,
}

/// Locks a mutex and ignores poisoning. That is safe because every change leaves the data valid.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Aborts {
    /// Counts an aborted transaction. `at` is the resource whose branch caused the abort, if any.
    pub(crate) fn aborted(&self, reason: &AbortReason, at: Option<&ResourceMeter>) {
        let key = (
            label(reason),
            at.map(|meter| Arc::clone(&meter.name)),
            sqlstate(reason).unwrap_or_default().to_owned(),
        );
        let mut groups = lock(&self.groups);
        if groups.len() >= GROUPS_MAX && !groups.contains_key(&key) {
            return;
        }

        let (now, last_at, message) = (Instant::now(), SystemTime::now(), Arc::clone(&reason.message));
        let mut periods = groups.remove(&key).map(|group| group.periods).unwrap_or_default();
        match periods.back_mut() {
            Some((start, count)) if now - *start < PERIOD => *count += 1,
            Some(_) | None => periods.push_back((now, 1)),
        }
        groups.insert(key, Group { periods, last_at, message });
    }

    /// Notes that a branch has voted no. This counts as a failure of the resource unless the error is about the data.
    pub(crate) fn voted_no(&self, reason: &AbortReason, meter: &Arc<ResourceMeter>) {
        if sqlstate(reason).is_some_and(|code| !is_about_data(code)) {
            self.failed(reason, meter);
        }
    }

    /// Notes that a transaction has failed at a resource through no fault of the application.
    pub(crate) fn failed(&self, reason: &AbortReason, meter: &Arc<ResourceMeter>) {
        let mut all = lock(&self.failures);
        let earlier = all.get(&meter.name).map(|earlier| &earlier.series);
        let series = Series::after_rare(earlier, reason, meter.successes());
        all.insert(Arc::clone(&meter.name), Failures { meter: Arc::clone(meter), series });
    }

    /// The resources at which transactions keep failing.
    pub(crate) fn failing(&self) -> Vec<Failures> {
        let all = lock(&self.failures);
        all.values().filter(|it| it.series.is_problem(it.meter.successes())).cloned().collect()
    }

    /// The aborts of the last hour.
    pub(crate) fn recent(&self) -> Vec<v1::AbortGroup> {
        let mut groups = lock(&self.groups);
        groups.retain(|_, group| {
            group.periods.retain(|(start, _)| start.elapsed() < RECENT);
            !group.periods.is_empty()
        });

        let shown = |((reason, resource, sqlstate), group): (&GroupKey, &Group)| v1::AbortGroup {
            reason: (*reason).to_owned(),
            resource: resource.as_deref().unwrap_or_default().to_owned(),
            sqlstate: sqlstate.clone(),
            count: group.periods.iter().map(|(_, count)| count).sum(),
            last_at: Some(group.last_at.into()),
            message: group.message.replace(char::is_control, " "),
        };
        groups.iter().map(shown).collect()
    }
}

#[cfg(test)]
mod tests {
    use pactum_core::vote::AbortKind;
    use pactum_timers::coordinator::FAILURES_CURED;
    use tokio::time::advance;

    use super::*;
    use crate::metrics::{Call, Metrics};

    fn refusal(sqlstate: &str) -> AbortReason {
        AbortReason::of_statement(AbortKind::VotedNo, sqlstate, None, "refused")
    }

    #[tokio::test(start_paused = true)]
    async fn failures_of_the_server_last_until_a_transaction_succeeds() {
        let (aborts, stock) = (Aborts::default(), Metrics::default().of_resource("stock"));
        for sqlstate in ["23505", "40001", "22012", "P0001", "53200", "53300"] {
            aborts.voted_no(&refusal(sqlstate), &stock);
        }
        assert!(aborts.failing().is_empty());

        aborts.voted_no(&refusal("53100"), &stock);
        advance(FAILURES_CURED.get()).await;
        assert_eq!(aborts.failing()[0].series.count, 3);

        stock.count(Call::PrepareCommit);
        assert!(aborts.failing().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn any_other_error_counts_if_it_lasts_and_nothing_succeeds() {
        let (aborts, stock) = (Aborts::default(), Metrics::default().of_resource("stock"));
        for _ in 0..3 {
            aborts.voted_no(&refusal("ZZ999"), &stock);
        }
        advance(pactum_timers::coordinator::FAILURES_SPAN.get()).await;
        assert!(aborts.failing().is_empty());

        aborts.voted_no(&refusal("ZZ999"), &stock);
        assert_eq!(aborts.failing().len(), 1);
        stock.count(Call::PrepareCommit);
        assert!(aborts.failing().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_job_that_fails_every_five_minutes_is_listed_until_it_succeeds_or_stops() {
        let (aborts, stock) = (Aborts::default(), Metrics::default().of_resource("stock"));
        let is_listed_after = async |minutes| {
            aborts.failed(&refusal("42P01"), &stock);
            advance(Duration::from_mins(minutes)).await;
            !aborts.failing().is_empty()
        };
        for (minutes, is_listed) in
            [(5, false), (5, false), (5, true), (5, true), (16, false), (5, false), (5, false)]
        {
            assert_eq!(is_listed_after(minutes).await, is_listed);
        }

        assert!(is_listed_after(5).await);
        stock.count(Call::PrepareCommit);
        assert!(aborts.failing().is_empty());
        assert!(!is_listed_after(5).await);
    }

    #[tokio::test(start_paused = true)]
    async fn aborts_are_counted_for_an_hour() {
        let aborts = Aborts::default();
        let counts = || aborts.recent().iter().map(|group| group.count).collect::<Vec<_>>();
        aborts.aborted(&refusal("23505"), None);
        advance(RECENT / 2).await;
        aborts.aborted(&refusal("23505"), None);
        aborts.aborted(&refusal("23514"), None);
        assert_eq!(counts(), [2, 1]);

        advance(RECENT / 2).await;
        assert_eq!(counts(), [1, 1]);
    }
}

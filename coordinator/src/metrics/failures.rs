//! Finds the resources at which transactions keep beginning, and none commits. This is the only place that counts failures.
//!
//! A coordinator sees the aborts of its own transactions. Participants report what an abort does not tell: a refused login,
//! work that they have refused, and the database in which a statement has failed. No outcome depends on any of this.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use pactum_core::vote::{AbortCause, AbortKind, AbortReason};
use pactum_proto::failure;
use pactum_proto::v1::FailureKind;
use pactum_timers::coordinator::{FAILURES_KEPT, FAILURES_SPAN};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::resources::ResourceMeter;

/// Fewer failures can be bad luck, such as a quick restart of the server.
const FAILURES_MIN: u64 = 3;

/// For each resource, the series that warns and the series that pages. The number of resources with a meter is limited.
#[derive(Debug, Default)]
pub(crate) struct Failures(Mutex<BTreeMap<(Arc<str>, bool), Series>>);

/// The failures at one resource since its last commit.
#[derive(Clone, Debug)]
pub(crate) struct Series {
    meter: Arc<ResourceMeter>,
    pub(crate) is_urgent: bool,
    pub(crate) since: SystemTime,
    pub(crate) aborts: u64,
    /// These are counted apart, because an abort may be reported too.
    reports: u64,
    pub(crate) message: Arc<str>,
    /// The resources of the latest aborted transaction.
    resources: Vec<Arc<str>>,
    /// Whether a vote or a report has named this resource. Otherwise the cause may be in any of `resources`.
    is_located: bool,
    first_at: Instant,
    last_at: Instant,
    longest_pause: Duration,
    /// The meter's commits with and without a write, at the latest failure.
    seen: (u64, u64),
}

impl Series {
    pub(crate) fn resource(&self) -> &str {
        &self.meter.name
    }

    /// Pages that only read must not hide that all writes fail. But they do show that an application works which merely
    /// rolls back now and then, as for a page that is not found.
    fn has_ended(&self) -> bool {
        let (commits, reads) = self.meter.successes();
        commits > self.seen.0
            || reads > self.seen.1 && !self.is_urgent && !self.is_located
            || self.last_at.elapsed() >= FAILURES_KEPT.get().max(2 * self.longest_pause)
    }

    fn is_problem(&self) -> bool {
        self.aborts.max(self.reports) >= FAILURES_MIN
            && self.last_at - self.first_at >= FAILURES_SPAN.get()
            && self.last_at.elapsed() < (6 * FAILURES_SPAN.get()).max(2 * self.longest_pause)
    }

    /// Whether the failures have happened at one of these resources, or in a transaction with one of them.
    pub(crate) fn involves(&self, resources: &BTreeSet<String>) -> bool {
        self.resources.iter().chain([&self.meter.name]).any(|name| resources.contains(&**name))
    }
}

impl Failures {
    /// Counts an aborted transaction. `voter` has voted no or could not be asked, and `others` were told to roll back.
    pub(crate) fn aborted(
        &self,
        reason: &AbortReason,
        voter: Option<&Arc<ResourceMeter>>,
        others: &[Arc<ResourceMeter>],
    ) {
        // An outage is a problem of its own.
        if reason.kind == AbortKind::Resolved || reason.cause() == Some(AbortCause::Outage) {
            return;
        }
        let is_rollback =
            reason.kind == AbortKind::Requested || reason.cause() == Some(AbortCause::Withdrawn);
        let is_located = voter.is_some() && !is_rollback;
        let meters: BTreeMap<_, _> =
            voter.into_iter().chain(others).map(|meter| (&meter.name, meter)).collect();

        for meter in
            meters.values().filter(|meter| !is_located || voter.is_some_and(|it| Arc::ptr_eq(it, meter)))
        {
            self.add(meter, failure::kind(reason), reason, |series| {
                series.aborts += 1;
                series.is_located |= is_located;
                series.resources = meters.keys().copied().cloned().collect();
                if series.reports == 0 {
                    series.message = Arc::clone(&reason.message);
                }
            });
        }
    }

    /// Counts a failure that a participant has reported.
    pub(crate) fn reported(&self, kind: FailureKind, reason: &AbortReason, meter: &Arc<ResourceMeter>) {
        self.add(meter, kind, reason, |series| {
            (series.reports, series.is_located) = (series.reports + 1, true);
            series.message = Arc::clone(&reason.message);
        });
    }

    fn add(
        &self,
        meter: &Arc<ResourceMeter>,
        kind: FailureKind,
        reason: &AbortReason,
        count: impl FnOnce(&mut Series),
    ) {
        let (is_urgent, now) = (failure::is_urgent(kind, reason), Instant::now());
        let (key, mut all) = ((Arc::clone(&meter.name), is_urgent), self.0.lock());
        let earlier = all.remove(&key).filter(|it| !it.has_ended() && now - it.last_at < FAILURES_KEPT.get());
        let mut series = earlier.unwrap_or_else(|| Series {
            meter: Arc::clone(meter),
            is_urgent,
            since: SystemTime::now(),
            aborts: 0,
            reports: 0,
            message: Arc::clone(&reason.message),
            resources: Vec::new(),
            is_located: false,
            first_at: now,
            last_at: now,
            longest_pause: Duration::ZERO,
            seen: (0, 0),
        });
        series.longest_pause = series.longest_pause.max(now - series.last_at);
        (series.last_at, series.seen) = (now, meter.successes());
        count(&mut series);
        all.insert(key, series);
    }

    /// Forgets the series that something else explains or has cured.
    pub(crate) fn forget(&self, is_meant: impl Fn(&Series) -> bool) {
        self.0.lock().retain(|_, series| !series.has_ended() && !is_meant(series));
    }

    /// Whether anything has failed so lately that a commit at another coordinator would change the list.
    pub(crate) fn is_counting(&self) -> bool {
        self.0.lock().values().any(|series| !series.has_ended())
    }

    /// The series that are problems. A transaction fails in all of its resources, but one cause is listed only once.
    pub(crate) fn problems(&self) -> Vec<Series> {
        let mut all: Vec<_> =
            self.0.lock().values().filter(|it| !it.has_ended() && it.is_problem()).cloned().collect();
        all.sort_by_key(|series| Reverse((series.is_urgent, series.is_located)));

        let mut listed = BTreeSet::new();
        all.retain(|series| {
            // An application also rolls back after a failure in a resource that its transaction never got to use.
            let is_explained = if series.is_urgent { series.involves(&listed) } else { !listed.is_empty() };
            (series.is_located || !is_explained) && listed.insert(series.resource().to_owned())
        });
        all
    }
}

#[cfg(test)]
mod tests;

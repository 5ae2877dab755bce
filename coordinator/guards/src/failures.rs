//! Decides when repeated failures in one database become a problem that operators are told about.
//!
//! A coordinator applies this rule to the branches that vote no. A participant applies it to failures that never become
//! a vote, because the application aborts after them. The result is only displayed, and affects no transaction.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use pactum_core::vote::{AbortCause, AbortReason};
use pactum_timers::coordinator::{FAILURES_CURED, FAILURES_KEPT};
use tokio::time::Instant;

use crate::sqlstate::Step;

/// A series counts as a problem once it has this many failures. Fewer can be bad luck, such as a quick restart of the
/// server.
const FAILURES_MIN: u64 = 3;

/// A series of failures in one database. The argument `successes` of its methods is the total number of branches that
/// have succeeded in that database so far.
#[derive(Clone, Debug)]
pub struct Series {
    /// The number of failures.
    pub count: u64,
    /// The time of the first failure.
    pub since: SystemTime,
    /// The message of the latest failure.
    pub message: Arc<str>,
    last_at: Instant,
    /// How many branches had succeeded before the latest failure.
    successes: u64,
}

impl Series {
    /// Returns `earlier` with one more failure, or a new series if there is no earlier one or it has expired.
    pub fn after(earlier: Option<&Self>, reason: &AbortReason, successes: u64) -> Self {
        let earlier = earlier.filter(|earlier| !earlier.is_over(successes));
        Self {
            count: earlier.map_or(0, |earlier| earlier.count) + 1,
            since: earlier.map_or_else(SystemTime::now, |earlier| earlier.since),
            message: Arc::clone(&reason.message),
            last_at: Instant::now(),
            successes,
        }
    }

    /// Whether the series is long and recent enough to be reported to operators.
    pub fn is_problem(&self, successes: u64) -> bool {
        self.count >= FAILURES_MIN && !self.is_over(successes)
    }

    fn is_over(&self, successes: u64) -> bool {
        let is_cured = successes > self.successes;
        self.last_at.elapsed() >= if is_cured { FAILURES_CURED.get() } else { FAILURES_KEPT.get() }
    }
}

/// The failures and successes that one participant has seen at one database.
#[derive(Debug, Default)]
pub struct Failures {
    series: Mutex<Option<Series>>,
    successes: AtomicU64,
}

impl Failures {
    /// Counts a failure if it was caused by the state of the server, and not by the application.
    pub fn note(&self, step: Step, reason: &AbortReason) {
        if let Some(AbortCause::Statement { sqlstate, .. }) = reason.cause()
            && step.blames_server(sqlstate)
        {
            let mut series = self.series();
            *series = Some(Series::after(series.as_ref(), reason, self.successes.load(Ordering::Relaxed)));
        }
    }

    /// Counts a branch that has succeeded.
    pub fn note_success(&self) {
        self.successes.fetch_add(1, Ordering::Relaxed);
    }

    /// Forgets the failures.
    pub fn clear(&self) {
        *self.series() = None;
    }

    /// Describes the current series of failures, if it is a problem for operators.
    pub fn problem(&self) -> Option<String> {
        let series = self.series().clone()?;
        let is_problem = series.is_problem(self.successes.load(Ordering::Relaxed));
        is_problem.then(|| format!("transactions keep failing there: {}", series.message))
    }

    /// Locks the series. Poisoning is ignored, because no code can panic while it holds this lock.
    fn series(&self) -> MutexGuard<'_, Option<Series>> {
        self.series.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

//! The rule for when failures at one database are a problem for operators.
//!
//! A coordinator applies the rule to no votes. A participant applies it to the failures that never become a vote, because the
//! application aborts after them. No transaction depends on the result.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use pactum_core::vote::{AbortCause, AbortReason};
use pactum_timers::coordinator::{FAILURES_CURED, FAILURES_KEPT};
use tokio::time::Instant;

use crate::sqlstate::Step;

/// Fewer failures at a database are bad luck, as at a quick restart.
const FAILURES_MIN: u64 = 3;

/// A series of failures at one database. In its methods, `successes` counts all branches that have succeeded there so far.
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
    /// Continues the earlier series with one more failure, or begins a new series if that one is over.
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

    /// Whether operators must be told of the series now.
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
    /// Counts a failure if the state of the server has caused it.
    pub fn note(&self, step: Step, reason: &AbortReason) {
        if let Some(AbortCause::Statement { sqlstate, .. }) = reason.cause()
            && step.blames_server(sqlstate)
        {
            let mut series = self.series();
            *series = Some(Series::after(series.as_ref(), reason, self.successes.load(Ordering::Relaxed)));
        }
    }

    /// Counts a branch that has done its work.
    pub fn note_success(&self) {
        self.successes.fetch_add(1, Ordering::Relaxed);
    }

    /// Forgets the failures.
    pub fn clear(&self) {
        *self.series() = None;
    }

    /// Describes the failures, if they are a problem.
    pub fn problem(&self) -> Option<String> {
        let series = self.series().clone()?;
        let is_problem = series.is_problem(self.successes.load(Ordering::Relaxed));
        is_problem.then(|| format!("transactions keep failing there: {}", series.message))
    }

    /// No panic is possible while the lock is held.
    fn series(&self) -> MutexGuard<'_, Option<Series>> {
        self.series.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

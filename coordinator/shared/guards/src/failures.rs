//! Kept only because 0.5.0 has released it. Pactum does not use it: coordinators count failures in `metrics/failures.rs`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use pactum_core::vote::{AbortCause, AbortReason};
use pactum_timers::coordinator::{FAILURES_CURED, FAILURES_KEPT, FAILURES_SPAN};
use tokio::time::Instant;

use crate::sqlstate::Step;

/// A series counts as a problem once it has this many failures. Fewer can be bad luck, such as a quick restart of the
/// server.
const FAILURES_MIN: u64 = 3;

/// Whether an error is an answer about the request's data, such as a violated constraint or a conflict. Any other error
/// counts as a failure.
pub fn is_about_data(sqlstate: &str) -> bool {
    ["22", "23", "25P02", "40", "P0"].iter().any(|start| sqlstate.starts_with(start))
}

/// The SQLSTATE of the statement that has caused an abort.
pub fn sqlstate(reason: &AbortReason) -> Option<&str> {
    if let Some(AbortCause::Statement { sqlstate, .. }) = reason.cause() { Some(sqlstate) } else { None }
}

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
    first_at: Instant,
    last_at: Instant,
    /// The pause before the latest failure, if [`after_rare`](Self::after_rare) has added it.
    gap: Duration,
    /// How often in a row the server has said that it is exhausted or damaged. That counts even if other branches succeed.
    grave: u64,
    /// Whether it has no room for a connection. That passes by itself, so it needs no commit to end.
    is_full: bool,
    /// How many branches had succeeded before the latest failure.
    successes: u64,
}

impl Series {
    /// Returns `earlier` with one more failure, or a new series if there is no earlier one or it has expired.
    pub fn after(earlier: Option<&Self>, reason: &AbortReason, successes: u64) -> Self {
        let earlier = earlier.filter(|earlier| !earlier.is_over(successes));
        let is_grave = sqlstate(reason).is_some_and(|code| Step::Work.blames_server(code));
        Self {
            count: earlier.map_or(0, |earlier| earlier.count) + 1,
            since: earlier.map_or_else(SystemTime::now, |earlier| earlier.since),
            message: Arc::clone(&reason.message),
            first_at: earlier.map_or_else(Instant::now, |earlier| earlier.first_at),
            last_at: Instant::now(),
            gap: Duration::ZERO,
            is_full: sqlstate(reason) == Some("53300"),
            grave: if is_grave { earlier.map_or(0, |earlier| earlier.grave) + 1 } else { 0 },
            successes,
        }
    }

    /// Like [`after`](Self::after), but rare failures form a series too, as those of a job that runs every five minutes.
    /// A single process must not use this, because others may commit during its long pauses.
    pub fn after_rare(earlier: Option<&Self>, reason: &AbortReason, successes: u64) -> Self {
        let pause = earlier.filter(|it| it.successes == successes).map(|it| it.last_at.elapsed());
        let gap = pause.filter(|pause| *pause < FAILURES_KEPT.get()).unwrap_or_default();
        let earlier = earlier.map(|earlier| Self { gap, ..earlier.clone() });
        Self { gap, ..Self::after(earlier.as_ref(), reason, successes) }
    }

    /// Whether the series is long and recent enough to be reported to operators.
    pub fn is_problem(&self, successes: u64) -> bool {
        let has_lasted = self.grave >= FAILURES_MIN || self.last_at - self.first_at >= FAILURES_SPAN.get();
        self.count >= FAILURES_MIN && has_lasted && !self.is_over(successes)
    }

    fn is_over(&self, successes: u64) -> bool {
        let (is_cured, pause) = (successes > self.successes, self.last_at.elapsed());
        if self.grave == 0 {
            return is_cured || pause >= (6 * FAILURES_SPAN.get()).max(2 * self.gap);
        }
        let kept = if self.is_full { 3 * FAILURES_SPAN.get() } else { FAILURES_KEPT.get() };
        pause >= if is_cured { FAILURES_CURED.get() } else { kept }
    }
}

/// The failures and commits that one participant has seen at one database.
#[derive(Debug, Default)]
pub struct Failures {
    seen: Mutex<Seen>,
}

#[derive(Debug, Default)]
struct Seen {
    series: Option<Series>,
    commits: u64,
    last_commit: Option<Instant>,
}

impl Failures {
    /// Counts a failure, unless it is [about the request's data](is_about_data).
    pub fn add(&self, reason: &AbortReason) {
        if !sqlstate(reason).is_some_and(is_about_data) {
            let mut seen = self.seen();
            seen.series = Some(Series::after(seen.series.as_ref(), reason, seen.commits));
        }
    }

    /// The same as [`add`](Self::add), since the step makes no difference.
    pub fn note(&self, _: Step, reason: &AbortReason) {
        self.add(reason);
    }

    /// Whether no branch has failed or committed yet.
    pub fn is_untried(&self) -> bool {
        let seen = self.seen();
        seen.series.is_none() && seen.commits == 0
    }

    /// Counts a branch that has committed.
    pub fn note_success(&self) {
        let mut seen = self.seen();
        (seen.commits, seen.last_commit) = (seen.commits + 1, Some(Instant::now()));
    }

    /// The time since a branch has committed.
    pub fn since_commit(&self) -> Duration {
        self.seen().last_commit.map_or(Duration::MAX, |at| at.elapsed())
    }

    /// Forgets the failures.
    pub fn clear(&self) {
        self.seen().series = None;
    }

    /// Describes the current series of failures, if it is a problem for operators.
    pub fn problem(&self) -> Option<String> {
        let seen = self.seen();
        let series = seen.series.as_ref().filter(|series| series.is_problem(seen.commits))?;
        Some(format!("transactions keep failing there: {}", series.message))
    }

    /// Poisoning is ignored, because no code can panic while it holds this lock.
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

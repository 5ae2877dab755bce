//! Checks whether an attached resource is still *fit*, that is, able to take part in transactions. A restart or a
//! changed setting, such as `max_prepared_transactions = 0`, may have broken it since it was attached.
//!
//! A check starts only when an operator's tool asks. It runs in a task of its own, so that a slow login to the database
//! does not delay the answer for long.

use std::sync::Arc;

use pactum_timers::sdk::{CHECK_TIMEOUT, FITNESS_TRUSTED, FITNESS_WAIT, RECHECK_INTERVAL};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::Shared;
use super::erased::DynResource;
use super::hooks::caught;
use super::tasks::Tasks;

/// The result of the latest check of one resource. Clones share the result.
#[derive(Clone)]
pub(super) struct Fitness {
    resource: Arc<dyn DynResource>,
    shared: Arc<Shared>,
    tasks: Tasks,
    last: watch::Sender<Check>,
}

struct Check {
    problem: Option<String>,
    /// When the latest check ended. `None` while a new check is running.
    ended: Option<Instant>,
    /// How many pings had failed when the check began. If that count has grown since, the server may have restarted,
    /// and the result is trusted for a shorter time.
    failed_pings: u64,
}

impl Fitness {
    pub(super) fn new(resource: Arc<dyn DynResource>, shared: Arc<Shared>, tasks: Tasks) -> Self {
        let at_start = Check { problem: None, ended: Some(Instant::now()), failed_pings: 0 };
        Self { resource, shared, tasks, last: watch::Sender::new(at_start) }
    }

    /// Returns why the resource cannot take part in transactions, according to the newest check or the failures of its
    /// branches. Starts a new check if one is due.
    pub(super) async fn problem(&self) -> Option<String> {
        if self.claim_check() {
            let (fitness, stop) = (self.clone(), self.shared.stop.clone());
            self.tasks.spawn(async move { stop.run_until_cancelled(fitness.check()).await.unwrap_or(()) });
        }

        let mut last = self.last.subscribe();
        drop(timeout(FITNESS_WAIT.get(), last.wait_for(|check| check.ended.is_some())).await);

        let problem = self.last.borrow().problem.clone();
        problem.or_else(|| self.shared.availabilities.of(self.resource.name()).failures.problem())
    }

    /// Returns true if a new check is due, and marks it as running, so that only this caller starts it. No check is due
    /// while the resource is down.
    fn claim_check(&self) -> bool {
        let availability = self.shared.availabilities.of(self.resource.name());
        let pings = availability.state.borrow();

        self.last.send_if_modified(|last| {
            let is_doubtful = last.problem.is_some() || last.failed_pings != pings.failed_pings;
            let trusted = if is_doubtful { RECHECK_INTERVAL.get() } else { FITNESS_TRUSTED.get() };
            let is_due = pings.outage.is_none() && last.ended.is_some_and(|ended| ended.elapsed() >= trusted);
            if is_due {
                (last.ended, last.failed_pings) = (None, pings.failed_pings);
            }
            is_due
        })
    }

    async fn check(&self) {
        let answer = timeout(CHECK_TIMEOUT.get(), caught(self.resource.why_unfit())).await;
        if matches!(answer, Ok(Ok(Ok(None)))) && self.last.borrow().problem.is_some() {
            // The earlier problem is cured. It has probably caused the recorded failures of branches, so stop reporting
            // those too.
            self.shared.availabilities.of(self.resource.name()).failures.clear();
        }

        self.last.send_modify(|last| {
            last.ended = Some(Instant::now());
            if let Ok(Ok(Ok(problem))) = answer {
                last.problem = problem;
            }
        });
    }
}

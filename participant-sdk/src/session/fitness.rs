//! Decides whether an attached resource is still *fit*, that is, able to take part in transactions.
//!
//! A resource is fit only with a fresh *proof*: a *probe* (the hook `why_unfit`) must have passed lately.
//! A probe starts only when an operator's tool asks, and a coordinator asks only one copy of a service.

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
    /// What the latest probe has found, or why it has failed.
    result: Result<Option<String>, String>,
    /// When the latest probe ended. `None` while a new one is running.
    ended: Option<Instant>,
    passed: Instant,
}

impl Fitness {
    pub(super) fn new(resource: Arc<dyn DynResource>, shared: Arc<Shared>, tasks: Tasks) -> Self {
        let at_start = Check { result: Ok(None), ended: Some(Instant::now()), passed: Instant::now() };
        Self { resource, shared, tasks, last: watch::Sender::new(at_start) }
    }

    /// Returns why the resource cannot take part in transactions. Starts a probe if one is due.
    pub(super) async fn problem(&self) -> Option<String> {
        if self.claim_probe() {
            let (fitness, stop) = (self.clone(), self.shared.stop.clone());
            self.tasks.spawn(async move { stop.run_until_cancelled(fitness.probe()).await.unwrap_or(()) });
        }

        let failures = &self.shared.availabilities.of(self.resource.name()).failures;
        let mut last = self.last.subscribe();
        let has_proof = last.borrow().passed.elapsed() < 2 * FITNESS_TRUSTED.get();
        // Without proof or problem there is no answer yet. If that lasts, the coordinator lists the resource as silent.
        let wait = if has_proof || last.borrow().result != Ok(None) { FITNESS_WAIT } else { CHECK_TIMEOUT };
        drop(timeout(wait.get(), last.wait_for(|check| check.ended.is_some())).await);

        let result = self.last.borrow().result.clone();
        result.unwrap_or_else(|error| (!has_proof).then_some(error)).or_else(|| failures.problem())
    }

    /// Returns true if a probe is due, and marks it as running, so that only this caller starts it.
    fn claim_probe(&self) -> bool {
        self.last.send_if_modified(|last| {
            let trusted = if last.result == Ok(None) { FITNESS_TRUSTED } else { RECHECK_INTERVAL };
            last.ended.take_if(|ended| ended.elapsed() >= trusted.get()).is_some()
        })
    }

    async fn probe(&self) {
        let result = match timeout(CHECK_TIMEOUT.get(), caught(self.resource.why_unfit())).await {
            Ok(answer) => answer.and_then(|found| found.map_err(|error| error.to_string())),
            Err(_elapsed) => Err(String::from("a trial transaction on a new connection gets no answer")),
        };
        if result == Ok(None) && self.last.borrow().result != Ok(None) {
            // The cured problem has probably caused the failures of branches too.
            self.shared.availabilities.of(self.resource.name()).failures.clear();
        }

        self.last.send_modify(|last| {
            let passed = if result == Ok(None) { Instant::now() } else { last.passed };
            *last = Check { result, ended: Some(Instant::now()), passed };
        });
    }
}

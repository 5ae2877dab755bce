//! Decides whether an attached resource is still *fit*, that is, able to take part in transactions.
//!
//! A resource is fit only with a fresh *proof*: a *probe* (the hook `why_unfit`) must have passed lately. Probes run on a
//! timer once somebody has asked, so a process that nobody monitors has none. Only the first question waits for one.

use pactum_timers::sdk::{CHECK_TIMEOUT, PROBE_TRUSTED, RECHECK_INTERVAL};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

/// What the probes of one resource have found.
#[derive(Debug, Default)]
pub(crate) struct HealthProbes {
    asked: Notify,
    /// Whether a probe has ended.
    has_probed: watch::Sender<bool>,
    found: Mutex<ProbeResults>,
}

#[derive(Debug, Default)]
struct ProbeResults {
    /// The rule that the resource has broken at the latest probe.
    refusal: Option<String>,
    /// Why the latest probe could not tell.
    error: Option<String>,
    /// When the last proof was given.
    passed: Option<Instant>,
}

impl HealthProbes {
    /// Starts the probes, unless they run already.
    pub(crate) fn start(&self) {
        self.asked.notify_one();
    }

    /// Starts the probes, and waits until the first has ended.
    pub(crate) async fn probed(&self) {
        self.start();
        drop(self.has_probed.subscribe().wait_for(|has_probed| *has_probed).await);
    }

    /// Why the resource cannot take part in transactions.
    pub(crate) fn problem(&self) -> Option<String> {
        let found = self.found.lock();
        let has_proof = found.passed.is_some_and(|at| at.elapsed() < 2 * PROBE_TRUSTED.get());
        found.refusal.clone().or_else(|| found.error.clone().filter(|_| !has_proof))
    }

    /// Begins anew, as if a probe had just passed.
    pub(in crate::participant) fn trust(&self) {
        *self.found.lock() = ProbeResults { passed: Some(Instant::now()), ..ProbeResults::default() };
    }

    /// Never returns. A probe returns the rule that the resource breaks, or an error if it cannot tell.
    pub(in crate::participant) async fn keep_probing<F: Future<Output = Result<Option<String>, String>>>(
        &self,
        probe: impl Fn() -> F,
    ) {
        self.asked.notified().await;
        self.trust();
        loop {
            let no_answer = |_elapsed| Err(String::from("a trial commit on a new connection gets no answer"));
            let result = timeout(CHECK_TIMEOUT.get(), probe()).await.unwrap_or_else(no_answer);
            let pause = if result == Ok(None) {
                self.trust();
                PROBE_TRUSTED.get().max(RECHECK_INTERVAL.get())
            } else {
                let passed = self.found.lock().passed;
                *self.found.lock() =
                    ProbeResults { refusal: result.clone().ok().flatten(), error: result.err(), passed };
                RECHECK_INTERVAL.get()
            };
            self.has_probed.send_replace(true);
            sleep(pause).await;
        }
    }
}

//! Liveness and readiness, over HTTP for probes, with reasons for people. The gRPC health service gives the same answer
//! under `pactum.ready`.
//!
//! *Live* means that all necessary tasks are running. If one has ended, only a restart helps. *Ready* means that new
//! transactions are accepted: there is an incarnation, the log can be written, and recovery is not behind.

use pactum_timers::coordinator::BEHIND_AFTER;
use serde::Serialize;
use tokio::time::Instant;

use crate::lifecycle::Lifecycle;

/// The state of recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Recovery {
    /// Since when our share of the unfinished commits of ended incarnations has not been read completely, or the log
    /// could not be read for them.
    pub(crate) behind_since: Option<Instant>,
    /// Incarnations whose recovery stopped at an unreadable record. An operator must act. This alone does not make a
    /// coordinator unready, because it would affect all of them at once.
    pub(crate) stuck: usize,
}

impl Recovery {
    /// When recovery will count as behind, unless it catches up before.
    pub(crate) fn is_behind_at(&self) -> Option<Instant> {
        self.behind_since.map(|since| since + BEHIND_AFTER.get())
    }

    fn is_behind(&self) -> bool {
        self.is_behind_at().is_some_and(|at| at <= Instant::now())
    }
}

/// Why no new transactions are accepted; empty if they are.
pub(crate) fn not_ready(lifecycle: &Lifecycle) -> Vec<String> {
    if let Some(task) = lifecycle.failure() {
        return vec![has_ended(task)];
    }
    let mut why = Vec::new();
    if lifecycle.is_draining() {
        why.push("it is stopping: what is in flight is finished, and nothing new is started".to_owned());
    } else if lifecycle.standing().incarnation.is_none() {
        why.push(
            "it has no incarnation in the log: it is starting, or another coordinator ended it".to_owned(),
        );
    }
    if !lifecycle.is_log_available() {
        let problem = lifecycle.log_problem();
        why.push(format!(
            "the log cannot be written: {}",
            problem.as_deref().unwrap_or("no reason is known")
        ));
    }
    let recovery = lifecycle.recovery();
    if let Some(since) = recovery.behind_since.filter(|_| recovery.is_behind()) {
        let seconds = since.elapsed().as_secs();
        why.push(format!(
            "recovery is behind: commits of ended coordinators wait for {seconds} s to be read"
        ));
    }
    why
}

fn has_ended(task: &str) -> String {
    format!("{task} has ended unexpectedly: restart this coordinator")
}

/// The answer to a probe.
#[derive(Debug, Serialize)]
pub(crate) struct ProbeAnswer {
    /// `live`, `ready`, or `not live`, `not ready`.
    status: &'static str,
    /// Why it is not live or ready.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    reasons: Vec<String>,
}

impl ProbeAnswer {
    pub(crate) fn live(failed: Option<&str>) -> Self {
        match failed {
            None => Self { status: "live", reasons: Vec::new() },
            Some(task) => Self { status: "not live", reasons: vec![has_ended(task)] },
        }
    }

    pub(crate) fn ready(why_not: Vec<String>) -> Self {
        Self { status: if why_not.is_empty() { "ready" } else { "not ready" }, reasons: why_not }
    }

    pub(crate) fn is_good(&self) -> bool {
        self.reasons.is_empty()
    }
}

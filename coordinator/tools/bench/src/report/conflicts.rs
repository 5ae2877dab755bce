//! What happened to transfers that wait for each other's rows.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Counts of a whole run, with its warm-up and the transfers that ended after the measured time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Conflicts {
    /// Transfers that committed.
    pub committed: u64,
    /// Runs of a closure after its first.
    pub repeated_runs: u64,
    /// Transfers that Pactum gave up.
    pub failed: u64,
    /// The error of the first of those.
    pub first_failure: Option<String>,
    /// The longest time from the begin of a transfer to its answer.
    pub longest_ms: f64,
}

impl Conflicts {
    /// Adds those of another worker or round.
    pub fn add(&mut self, other: Self) {
        self.committed += other.committed;
        self.repeated_runs += other.repeated_runs;
        self.failed += other.failed;
        self.first_failure = self.first_failure.take().or(other.first_failure);
        self.longest_ms = self.longest_ms.max(other.longest_ms);
    }
}

impl fmt::Display for Conflicts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { committed, repeated_runs, failed, longest_ms, .. } = self;
        write!(
            f,
            "{committed} committed, {repeated_runs} repeated runs, {failed} failed, longest {longest_ms:.0} ms"
        )
    }
}

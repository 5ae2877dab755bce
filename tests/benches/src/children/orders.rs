//! The orders, commands and results of these children. Each is one line of JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use pactum_bench::harness::wire::{DatabaseOrders, SubmitWork, warm_up};
use serde::{Deserialize, Serialize};

/// The role of a child; its first line.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Role {
    /// A participant with a PostgreSQL database.
    Keeper(DatabaseOrders),
    /// Generates load without a pause, and is informed of phases.
    Phased(PhasedOrders),
    /// Opens transactions and leaves them open.
    Opener(OpenerOrders),
    /// Generates a given load, at a fixed rate or with a fixed number in flight.
    Flood(FloodOrders),
}

/// Orders for a process that opens transactions.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct OpenerOrders {
    /// The coordinator.
    pub(crate) coordinator: String,
    /// For each of these there is a participant, with a branch in every transaction.
    pub(crate) resources: Vec<String>,
}

/// The command to open more transactions.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Open {
    /// How many.
    pub(crate) transactions: u32,
}

/// Orders for a given load.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FloodOrders {
    /// The transactions.
    pub(crate) work: SubmitWork,
    /// The number of streams, each on its own connection.
    pub(crate) applications: usize,
}

/// The command for one run of a given load.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Flood {
    /// How much.
    pub(crate) amount: Amount,
    /// The time before anything is measured.
    pub(crate) warm_up: Duration,
    /// The measured time.
    pub(crate) measure: Duration,
}

impl Flood {
    /// This load, after the usual warm-up.
    pub(crate) fn new(amount: Amount, measure: Duration) -> Self {
        Self { amount, warm_up: warm_up(measure), measure }
    }
}

/// When the next transaction begins.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Amount {
    /// After an answer, so that this many are always in flight.
    InFlight(usize),
    /// At this fixed rate per second, whatever the answers are.
    PerSecond(f64),
}

/// Orders for load in phases.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PhasedOrders {
    /// The transactions.
    pub(crate) work: SubmitWork,
    /// The number in flight.
    pub(crate) in_flight: usize,
}

/// Commands for load in phases.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Turn {
    /// Transactions that begin from now on belong to this phase. The first is [`Phase::WarmUp`].
    Phase(Phase),
    /// No more transactions begin. The results are reported when nothing is in flight.
    End,
}

/// The phases of such a run. A transaction belongs to the one in which it began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Phase {
    /// Not measured.
    WarmUp,
    /// Before the absence.
    Before,
    /// A participant is absent, or has just come back.
    During,
    /// After the absence.
    After,
}

impl Phase {
    /// All phases, in order.
    pub(crate) const ALL: [Self; 4] = [Self::WarmUp, Self::Before, Self::During, Self::After];
}

/// Results of the transactions that began in one phase.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PhaseMeasured {
    /// The length of the phase.
    pub(crate) seconds: f64,
    /// Transactions that committed.
    pub(crate) committed: u64,
    /// Aborted transactions, by the kind of reason.
    pub(crate) aborted: BTreeMap<String, u64>,
    /// Transactions without an outcome.
    pub(crate) errors: u64,
    /// The text of the first error.
    pub(crate) first_error: Option<String>,
    /// The median latency in milliseconds, of commits and aborts together.
    pub(crate) p50_ms: f64,
    /// The 99th percentile.
    pub(crate) p99_ms: f64,
    /// The latency of the slowest commit.
    pub(crate) longest_commit_ms: f64,
    /// The latency of the slowest abort.
    pub(crate) longest_abort_ms: f64,
}

/// Results of a given load.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct FloodMeasured {
    /// The measured time.
    pub(crate) seconds: f64,
    /// Calls that were due in that time.
    pub(crate) offered: u64,
    /// Commits that were answered in that time.
    pub(crate) committed: u64,
    /// Calls that were shed in that time: refused with a time to wait, and nothing happened.
    pub(crate) shed: u64,
    /// Commits of the whole run, warm-up and end included.
    pub(crate) committed_in_all: u64,
    /// Calls of the whole run with another answer.
    pub(crate) errors: u64,
    /// The text of the first error.
    pub(crate) first_error: Option<String>,
    /// Calls without an answer.
    pub(crate) unanswered: u64,
    /// The median latency of commits in milliseconds, from when the call was due.
    pub(crate) p50_ms: f64,
    /// The 99th percentile.
    pub(crate) p99_ms: f64,
    /// The 99th percentile for shed calls.
    pub(crate) shed_p99_ms: f64,
}

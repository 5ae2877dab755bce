//! Arguments of `pactum bench floors`.

use std::time::Duration;

use clap::{Args, ValueEnum};

/// Arguments of `pactum bench floors`.
#[derive(Clone, Debug, Args)]
pub struct Floors {
    /// Run only these measurements; several, with commas
    #[arg(long, value_delimiter = ',', value_name = "PART")]
    pub(crate) only: Vec<Part>,
    /// Number of rounds; the medians are judged [default: each measurement's own]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=99))]
    pub(crate) rounds: Option<u32>,
    /// Duration of each measurement, after a warm-up of a quarter of that [default: each measurement's own]
    #[arg(long, value_name = "TIME", value_parser = super::measure)]
    pub(crate) measure: Option<Duration>,
}

/// Measurements with required values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Part {
    /// Commits: rate, latency, forced writes, unary calls, more participants.
    Commit,
    /// Commits on a slow disk.
    LogDelay,
    /// Transactions that need no forced write
    Unforced,
    /// Transfers, against hand-written two-phase commit.
    Transfer,
    /// Transfers between few accounts, against hand-written code that locks in a fixed order.
    HotRows,
    /// A restarted coordinator.
    Recover,
    /// A participant that is gone for a second.
    Blip,
    /// Memory of open transactions.
    Open,
    /// Twice the sustainable rate
    Overload,
}

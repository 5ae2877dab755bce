//! Arguments of `pactum bench`.

mod faults;
mod floors;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use pactum_terminal::duration;

pub(crate) use self::faults::{Absence, Blip, Open, Overload, Records, Recover, Repeated};
pub(crate) use self::floors::{Floors, Part};
use crate::benches::transfer::Kind;

/// Measure this machine: Pactum against the log's own group commit, and against hand-written two-phase commit
#[derive(Clone, Debug, Subcommand)]
pub enum Bench {
    /// Commits of branches that do nothing, against the best rate at which the log's rows can be written
    Commit(Commit),
    /// Transfers between two PostgreSQL databases, against hand-written two-phase commit and against one database alone
    Transfer(Transfer),
    /// Transfers between few accounts, which constantly have deadlocks across two PostgreSQL databases
    Contention(Contention),
    /// How fast a restarted coordinator finishes transactions that were decided before
    Recover(Recover),
    /// How transactions are affected when a participant is gone for a second
    Blip(Blip),
    /// How much memory a coordinator needs for each open transaction
    Open(Open),
    /// How many transactions are accepted, and how many shed, at twice the sustainable rate
    Overload(Overload),
    /// All figures that have a required value; fails if one of them misses it
    Floors(Floors),
}

/// Options that several measurements have.
#[derive(Clone, Debug, Args)]
pub(crate) struct Common {
    /// Delay each forced write of the log by this time, as on a slow disk (PostgreSQL's `commit_delay`; at most 100ms)
    #[arg(long, value_name = "TIME", value_parser = log_delay)]
    pub(crate) log_delay: Option<Duration>,
    /// Number of rounds; the medians are shown
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=99))]
    pub(crate) rounds: Option<u32>,
    /// Duration of each measurement, after a warm-up of a quarter of that
    #[arg(long, value_name = "TIME", value_parser = measure)]
    pub(crate) measure: Option<Duration>,
    /// Also draw the figures into this SVG file
    #[arg(long, value_name = "FILE")]
    pub(crate) chart: Option<PathBuf>,
}

/// Arguments of `pactum bench commit`.
#[derive(Clone, Debug, Args)]
pub struct Commit {
    /// Number of participants, each a process with a branch in every transaction; several, with commas
    #[arg(long, value_delimiter = ',', default_value = "2", value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=64))]
    pub(crate) participants: Vec<u16>,
    /// Number of transactions in flight; several, with commas
    #[arg(long, value_delimiter = ',', default_value = "1,16,256,2048", value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub(crate) in_flight: Vec<u32>,
    /// Kind of decision log
    #[arg(long, default_value = "postgres", value_name = "KIND")]
    pub(crate) log: LogKind,
    #[command(flatten)]
    pub(crate) common: Common,
}

/// Arguments of `pactum bench transfer`.
#[derive(Clone, Debug, Args)]
pub struct Transfer {
    /// Number of transfers in flight; several, with commas
    #[arg(long, value_delimiter = ',', default_value = "64", value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1_024))]
    pub(crate) in_flight: Vec<u32>,
    /// Measure only these rows; several, with commas
    #[arg(long, value_delimiter = ',', value_name = "KIND")]
    pub(crate) only: Vec<Kind>,
    /// Hot rows: all transfers share this many accounts in each database, and begin at a random database
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) accounts: Option<u32>,
    /// Add this time to each round trip to a database or the log, as in a network (at most 100ms)
    #[arg(long, value_name = "TIME", value_parser = log_delay)]
    pub(crate) database_delay: Option<Duration>,
    /// Run the README's program once for this time, and show how its resident memory changes
    #[arg(long, value_name = "TIME", value_parser = long_run, conflicts_with_all = ["rounds", "measure"])]
    pub(crate) memory: Option<Duration>,
    /// Leave out the runs that count round trips and messages
    #[arg(long)]
    pub(crate) no_counts: bool,
    #[command(flatten)]
    pub(crate) common: Common,
}

/// Arguments of `pactum bench contention`.
#[derive(Clone, Debug, Args)]
pub struct Contention {
    /// Number of clients, each with one transfer at a time
    #[arg(long, default_value_t = 64, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(2..=1_024))]
    pub(crate) in_flight: u32,
    /// Accounts in each database
    #[arg(long, default_value_t = 10, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) accounts: u32,
    /// Duration of each of the two runs
    #[arg(long, default_value = "30s", value_name = "TIME", value_parser = measure)]
    pub(crate) measure: Duration,
}

/// Kinds of decision logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogKind {
    /// A temporary PostgreSQL server
    Postgres,
    /// Three temporary PostgreSQL servers, of which a majority is enough; compared with one of them
    ThreePostgres,
    /// A temporary SQLite file
    Sqlite,
    /// Nothing is durable, so that only Pactum's own cost is measured
    Memory,
}

/// The name of a value on the command line.
pub(crate) fn typed(value: &impl ValueEnum) -> String {
    value.to_possible_value().map_or_default(|value| value.get_name().to_owned())
}

fn log_delay(text: &str) -> Result<Duration, String> {
    let delay = duration(text)?;
    // PostgreSQL's own limit.
    if delay <= Duration::from_millis(100) { Ok(delay) } else { Err("the limit is 100ms".to_owned()) }
}

fn long_run(text: &str) -> Result<Duration, String> {
    duration_within(text, "100ms", "1h")
}

fn measure(text: &str) -> Result<Duration, String> {
    duration_within(text, "100ms", "1m")
}

/// Parses a duration that must be between `least` and `most`.
fn duration_within(text: &str, least: &str, most: &str) -> Result<Duration, String> {
    let (time, bounds) = (duration(text)?, duration(least)?..=duration(most)?);
    if bounds.contains(&time) { Ok(time) } else { Err(format!("must be between {least} and {most}")) }
}

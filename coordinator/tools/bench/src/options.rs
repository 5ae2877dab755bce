//! Arguments of `pactum bench`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use pactum_terminal::duration;

use crate::benches::transfer::Kind;

/// Measure this machine: Pactum against the log's own group commit, and against hand-written two-phase commit
#[derive(Clone, Debug, Subcommand)]
pub enum Bench {
    /// Commits of branches that do nothing, against the best rate at which the log's rows can be written
    Commit(Commit),
    /// Transfers between two PostgreSQL databases, against hand-written two-phase commit and against one database alone
    Transfer(Transfer),
}

/// Options that several measurements have.
#[derive(Clone, Debug, Args)]
pub struct Common {
    /// Delay each forced write of the log by this time, as on a slow disk (PostgreSQL's `commit_delay`; at most 100ms)
    #[arg(long, value_name = "TIME", value_parser = log_delay)]
    pub log_delay: Option<Duration>,
    /// Number of rounds; the medians are shown
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=99))]
    pub rounds: Option<u32>,
    /// Duration of each measurement, after a warm-up of a quarter of that
    #[arg(long, value_name = "TIME", value_parser = measure)]
    pub measure: Option<Duration>,
    /// Also draw the figures into this SVG file
    #[arg(long, value_name = "FILE")]
    pub chart: Option<PathBuf>,
}

/// Arguments of `pactum bench commit`.
#[derive(Clone, Debug, Args)]
pub struct Commit {
    /// Number of participants, each a process with a branch in every transaction; several, with commas
    #[arg(long, value_delimiter = ',', default_value = "2", value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=64))]
    pub participants: Vec<u16>,
    /// Number of transactions in flight; several, with commas
    #[arg(long, value_delimiter = ',', default_value = "1,16,256,2048", value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub in_flight: Vec<u32>,
    /// Kind of decision log
    #[arg(long, default_value = "postgres", value_name = "KIND")]
    pub log: LogKind,
    #[command(flatten)]
    pub common: Common,
}

/// Arguments of `pactum bench transfer`.
#[derive(Clone, Debug, Args)]
pub struct Transfer {
    /// Number of transfers in flight; several, with commas
    #[arg(long, value_delimiter = ',', default_value = "64", value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1_024))]
    pub in_flight: Vec<u32>,
    /// Measure only these rows; several, with commas
    #[arg(long, value_delimiter = ',', value_name = "KIND")]
    pub only: Vec<Kind>,
    /// Hot rows: all transfers share this many accounts in each database, and begin at a random database
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub accounts: Option<u32>,
    /// Add this time to each round trip to a database or the log, as in a network (at most 100ms)
    #[arg(long, value_name = "TIME", value_parser = log_delay)]
    pub database_delay: Option<Duration>,
    /// Run the README's program once for this time, and show how its resident memory changes
    #[arg(long, value_name = "TIME", value_parser = long_run, conflicts_with_all = ["rounds", "measure"])]
    pub memory: Option<Duration>,
    /// Leave out the runs that count round trips and messages
    #[arg(long)]
    pub no_counts: bool,
    #[command(flatten)]
    pub common: Common,
}

/// Kinds of decision logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogKind {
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
pub fn typed(value: &impl ValueEnum) -> String {
    value.to_possible_value().map_or_default(|value| value.get_name().to_owned())
}

pub fn log_delay(text: &str) -> Result<Duration, String> {
    let delay = duration(text)?;
    // PostgreSQL's own limit.
    if delay <= Duration::from_millis(100) { Ok(delay) } else { Err("the limit is 100ms".to_owned()) }
}

fn long_run(text: &str) -> Result<Duration, String> {
    duration_within(text, "100ms", "1h")
}

pub fn measure(text: &str) -> Result<Duration, String> {
    duration_within(text, "100ms", "1m")
}

/// Parses a duration that must be between `least` and `most`.
pub fn duration_within(text: &str, least: &str, most: &str) -> Result<Duration, String> {
    let (time, bounds) = (duration(text)?, duration(least)?..=duration(most)?);
    if bounds.contains(&time) { Ok(time) } else { Err(format!("must be between {least} and {most}")) }
}

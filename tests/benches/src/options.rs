//! The arguments of each measurement.

use std::time::Duration;

use clap::{Args, ValueEnum};

use pactum_bench::options::{duration_within, log_delay, measure};

/// The measurements.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum Bench {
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

/// Arguments of `pactum-benches contention`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Contention {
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

/// Options of measurements that run in rounds.
#[derive(Clone, Debug, Args)]
pub(crate) struct Repeated {
    /// Number of rounds; the medians are shown
    #[arg(long, default_value_t = 3, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=99))]
    pub(crate) rounds: u32,
    /// Delay each forced write of the log by this time, as on a slow disk (PostgreSQL's `commit_delay`; at most 100ms)
    #[arg(long, value_name = "TIME", value_parser = log_delay)]
    pub(crate) log_delay: Option<Duration>,
}

/// Arguments of `pactum-benches recover`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Recover {
    /// Unfinished commits in the log, each with branches at two participants that do nothing
    #[arg(long, default_value_t = 100_000, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub(crate) commits: u32,
    /// Branches prepared in PostgreSQL, half of them in each of two databases; an even number
    #[arg(long, default_value_t = 10_000, value_name = "COUNT", value_parser = branches)]
    pub(crate) prepared: u32,
    /// Measure only the commits in the log
    #[arg(long)]
    pub(crate) log_only: bool,
    /// Measure only the branches prepared in PostgreSQL
    #[arg(long, conflicts_with = "log_only")]
    pub(crate) prepared_only: bool,
    /// Connections to each database, both for the participant and for the bare loop
    #[arg(long, default_value_t = 16, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub(crate) connections: u32,
    #[command(flatten)]
    pub(crate) repeated: Repeated,
}

/// Arguments of `pactum-benches blip`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Blip {
    /// How the participant is gone: its process is paused, or killed and restarted; both, with a comma
    #[arg(long, value_delimiter = ',', default_value = "pause,restart", value_name = "KIND")]
    pub(crate) absence: Vec<Absence>,
    /// How long the participant is gone
    #[arg(long, default_value = "1s", value_name = "TIME", value_parser = absence)]
    pub(crate) gone: Duration,
    /// Transactions in flight in each of two loads: one uses the participant, the other does not
    #[arg(long, default_value_t = 64, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub(crate) in_flight: u32,
    /// Duration of the measurement before the absence, and after it
    #[arg(long, default_value = "2s", value_name = "TIME", value_parser = measure)]
    pub(crate) measure: Duration,
    #[command(flatten)]
    pub(crate) repeated: Repeated,
}

/// How a participant can be gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Absence {
    /// Its process is paused and continued, as after a network failure or a hung machine
    Pause,
    /// Its process is killed, and a new one is started after that time
    Restart,
}

/// Longer absences are outages.
fn absence(text: &str) -> Result<Duration, String> {
    duration_within(text, "10ms", "10s")
}

/// Arguments of `pactum-benches open`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Open {
    /// Open transactions, each with two branches and one label; at most a coordinator's default limit
    #[arg(long, default_value_t = 1_000_000, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    pub(crate) transactions: u32,
    /// Whether the log gets records of the undecided transactions, which are for operators; both, with a comma
    #[arg(long, value_delimiter = ',', default_value = "without,with", value_name = "KIND")]
    pub(crate) records: Vec<Records>,
}

/// Whether open transactions have a record in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Records {
    /// No transaction is recorded
    Without,
    /// Each transaction is recorded after a second, as by default
    With,
}

/// Arguments of `pactum-benches overload`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Overload {
    /// Numbers of transactions in flight to try when looking for the sustainable rate; several, with commas
    #[arg(long, value_delimiter = ',', default_value = "256,512,1024,2048", value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub(crate) in_flight: Vec<u32>,
    /// Offered load, as a multiple of the sustainable rate
    #[arg(long, default_value_t = 2.0, value_name = "FACTOR", value_parser = factor)]
    pub(crate) factor: f64,
    /// Applications, each with its own connection
    #[arg(long, default_value_t = 4, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub(crate) applications: u32,
    /// Measure instead what another application notices, which sends little and has an identity of its own
    #[arg(long)]
    pub(crate) neighbour: bool,
    /// Duration of each measurement, after a warm-up of a quarter of that
    #[arg(long, default_value = "2s", value_name = "TIME", value_parser = measure)]
    pub(crate) measure: Duration,
    #[command(flatten)]
    pub(crate) repeated: Repeated,
}

fn factor(text: &str) -> Result<f64, String> {
    let factor = text.parse::<f64>().map_err(|error| error.to_string())?;
    if (0.1..=10.0).contains(&factor) { Ok(factor) } else { Err("between 0.1 and 10 is needed".to_owned()) }
}

/// The branches are in two databases. PostgreSQL reserves shared memory for each branch that may be prepared at once.
fn branches(text: &str) -> Result<u32, String> {
    let count = text.parse::<u32>().map_err(|error| error.to_string())?;
    match count {
        2..=200_000 if count % 2 == 0 => Ok(count),
        2..=200_000 => Err("must be even: half of the branches go to each of two databases".to_owned()),
        _ => Err("between 2 and 200000 are possible".to_owned()),
    }
}

/// Arguments of `pactum-benches floors`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Floors {
    /// Run only these measurements; several, with commas
    #[arg(long, value_delimiter = ',', value_name = "PART")]
    pub(crate) only: Vec<Part>,
    /// Number of rounds; the medians are judged [default: each measurement's own]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=99))]
    pub(crate) rounds: Option<u32>,
    /// Duration of each measurement, after a warm-up of a quarter of that [default: each measurement's own]
    #[arg(long, value_name = "TIME", value_parser = measure)]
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

//! The command line.

use std::io::IsTerminal;
use std::path::PathBuf;

use clap::{Parser, Subcommand, ValueEnum};

/// Kills, stops and disconnects processes and servers during transfers between two banks, and then checks that nothing
/// was lost, done twice or left in doubt.
///
/// Starts three coordinators on one PostgreSQL log, two banks with two processes and a PostgreSQL server each, two
/// applications, and two services that have both banks' databases and an embedded coordinator. Needs PostgreSQL's
/// server programs. Exits with 0 only if all checks pass.
#[derive(Debug, Parser)]
#[command(name = "gauntlet", version, args_conflicts_with_subcommands = true)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) run: Run,
    #[command(subcommand)]
    pub(crate) mode: Option<Mode>,
}

/// How to run.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Run {
    /// How long faults are injected. Starting and checking take additional time. Without it the run goes on until it
    /// has reached the minimums in `tests/gate.txt`; with `PACTUM_SCALE=full`, those of the full run.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub(crate) seconds: Option<u64>,
    /// Determines the faults and the transfers, but not the machine's scheduling. Without it a seed is drawn and
    /// printed.
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// How the result is printed on standard output [default: table on a terminal, else json].
    #[arg(short, long, value_enum)]
    pub(crate) output: Option<Format>,
    /// Keep the logs of all processes and servers, and the applications' journals, in this directory.
    #[arg(long, value_name = "DIR")]
    pub(crate) keep: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Mode {
    /// Kills the three coordinators in turn under load. There are no other faults.
    RollingKill(Run),
    /// The same faults with the log on three servers, of which one at a time is killed, paused, cut off, or replaced by an
    /// empty one. Prints the longest pause between two commits.
    Majority(Run),
    /// The same faults with the log in the first bank's database. The services' branches there commit together with the
    /// decision.
    LastBranch(Run),
    /// The same faults with a gateway in each process that reaches a bank. The services' transactions begin and
    /// commit there.
    Gateway(Run),
    /// Makes transfers with the log and the first bank in empty databases of the caller, who also makes the faults. Ends when
    /// the standard input does. `tests/checks/patroni_run.py` uses it.
    Hosted {
        #[command(flatten)]
        run: Run,
        #[command(flatten)]
        hosted: Hosted,
    },
    /// Measures how fast a new coordinator finishes the commits of one that is gone, beside a bare loop of COMMIT
    /// PREPARED on the same databases.
    RecoveryRate {
        /// Transactions of two branches each.
        #[arg(long, default_value_t = 10_000)]
        transactions: u32,
        /// How the result is printed on standard output [default: table on a terminal, else json].
        #[arg(short, long, value_enum)]
        output: Option<Format>,
    },
    /// Runs one of the processes. For internal use.
    #[command(hide = true)]
    Role(RoleArguments),
}

/// Databases with standbys that the caller runs. The processes get their addresses in turn, and the checks use the first,
/// which must have one host.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Hosted {
    /// An address of the log's database.
    #[arg(long = "log", required = true)]
    pub(crate) logs: Vec<String>,
    /// An address of the first bank's database.
    #[arg(long = "bank", required = true)]
    pub(crate) banks: Vec<String>,
    /// The coordinators' `log_standbys_min`.
    #[arg(long)]
    pub(crate) standbys_min: u32,
}

/// The arguments of a process. Each role uses some of them.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct RoleArguments {
    /// `coordinator`, `bank`, `application` or `service`.
    pub(crate) role: String,
    /// The directory for its status and its journal.
    #[arg(long)]
    pub(crate) directory: PathBuf,
    /// The log's URL, or the bank's database.
    #[arg(long, default_value = "")]
    pub(crate) database: String,
    /// The databases of a service, in the order of the banks.
    #[arg(long, value_delimiter = ' ')]
    pub(crate) databases: Vec<String>,
    /// The bank's or the application's name.
    #[arg(long, default_value = "")]
    pub(crate) name: String,
    /// The address that a coordinator advertises.
    #[arg(long, default_value = "")]
    pub(crate) advertise: String,
    /// URLs of the coordinators.
    #[arg(long, value_delimiter = ',')]
    pub(crate) coordinators: Vec<String>,
    /// Addresses of the banks' processes, as many for each bank, in the order of the banks.
    #[arg(long, value_delimiter = ',')]
    pub(crate) banks: Vec<std::net::SocketAddr>,
    /// Transfers at once, without those that wait for a process that is gone.
    #[arg(long, default_value_t = 1)]
    pub(crate) at_once: usize,
    /// The seed of an application's transfers.
    #[arg(long, default_value_t = 0)]
    pub(crate) seed: u64,
    /// The banks are reached through gateways.
    #[arg(long)]
    pub(crate) gateways: bool,
    /// Set if the log and the first bank have standbys: the coordinators' `log_standbys_min`.
    #[arg(long)]
    pub(crate) standbys_min: Option<u32>,
    /// The step of its start at which the process kills itself.
    #[arg(long)]
    pub(crate) trap: Option<String>,
}

/// How a result is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// For people.
    Table,
    /// One line.
    Json,
}

impl Format {
    /// The requested format; by default a table on a terminal, else JSON.
    pub(crate) fn or_default(asked: Option<Self>) -> Self {
        let usual = if std::io::stdout().is_terminal() { Self::Table } else { Self::Json };
        asked.unwrap_or(usual)
    }
}

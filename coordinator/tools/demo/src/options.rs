//! The subcommands of `pactum demo` and their options.

use std::fmt;
use std::str::FromStr;

use clap::{Args, Subcommand};

/// The subcommands of `pactum demo`.
#[derive(Debug, Subcommand)]
pub enum Demo {
    /// Transfer money between two banks, each with its own database: all or nothing, even after a crash
    Transfer(Transfer),
    /// Practise for an outage: a coordinator, four banks, and three transactions that need an operator
    Outage(Outage),
}

/// Options of `demo outage`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Sets up an outage with real processes and databases: one bank was killed after its vote, \
                  one before its vote, and one branch was rolled back by hand. \
                  Prints what happened, and the commands to try. \
                  Type `start bank-b` to restart a bank. Press Ctrl-C to end the demo and remove everything.\n\n\
                  With -o json, prints one document when everything is set up, and then runs until interrupted."
)]
pub struct Outage {
    /// PostgreSQL server to use (as a role that may create databases), with `max_prepared_transactions`
    /// above 10; without this option, a throw-away server is started
    #[arg(long, value_name = "URL")]
    pub(crate) postgres: Option<String>,
}

/// Options of `demo transfer`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Starts a coordinator and two banks as separate processes, transfers money between the banks, \
                  and compares the total before and after. Every tenth transfer exceeds the balance and is refused.\n\
                  Exits with 0 only if the total is the same, no transaction is in doubt, \
                  and some transfers were committed and some refused.\n\n\
                  Examples:\n  pactum demo transfer --crash coordinator@decided\n  pactum demo transfer --crash participant@prepared\n  \
                  pactum demo transfer --postgres --transfers 2000 --in-flight 32\n  pactum demo transfer --mysql\n  pactum demo transfer --secure"
)]
pub struct Transfer {
    /// Number of transfers
    #[arg(long, default_value_t = 200, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub(crate) transfers: u32,
    /// Number of transfers at the same time
    #[arg(long, default_value_t = 8, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub(crate) in_flight: u32,
    /// Use PostgreSQL for the log and both banks: the server at this URL (as a role that may create
    /// databases), or without a URL a throw-away server
    #[arg(long, value_name = "URL", num_args = 0..=1, default_missing_value = "", hide_default_value = true)]
    pub(crate) postgres: Option<String>,
    /// Keep one bank in MySQL or MariaDB, and the log and the other bank in PostgreSQL: the server at this URL (as a
    /// user who may create databases), or without a URL a throw-away server
    #[arg(long, value_name = "URL", num_args = 0..=1, default_missing_value = "", hide_default_value = true)]
    pub(crate) mysql: Option<String>,
    /// Use a running coordinator instead of starting one: its address for applications. This shows that an installation
    /// works. Only without TLS and identities
    #[arg(long, value_name = "URL", conflicts_with = "secure")]
    pub(crate) coordinator: Option<String>,
    /// Use mutual TLS: each process has a certificate of its own, and may do only its part
    #[arg(long)]
    pub(crate) secure: bool,
    /// Kill a process once at this step, about half way through, and restart it: coordinator@decided,
    /// participant@prepared (after its vote), participant@promised (before its vote), or any other step
    /// that it reports, such as coordinator@vote-received
    #[arg(long, value_name = "WHO@STEP")]
    pub(crate) crash: Option<Crash>,
}

/// The process to kill, and the step at which to kill it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Crash {
    pub(crate) who: Role,
    /// The name of the step, as the observer reports it. The process is killed after this step.
    pub(crate) step: String,
}

/// The role of a process in the demo.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Coordinator,
    /// A bank.
    Participant,
}

/// The steps that `--crash` accepts.
const COORDINATOR_STEPS: &[&str] = &[
    "prepare-sent",
    "vote-received",
    "decision-handed-over",
    "decision-durable",
    "client-answered",
    "decision-sent",
    "branch-finished",
    "end-recorded",
];
const PARTICIPANT_STEPS: &[&str] = &[
    "prepare-received",
    "work-done",
    "prepared",
    "vote-sent",
    "decision-received",
    "branch-ended",
    "ack-sent",
];

impl FromStr for Crash {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (who, step) = text.split_once('@').ok_or("write it like coordinator@decided")?;
        let (who, known) = match who {
            "coordinator" => (Role::Coordinator, COORDINATOR_STEPS),
            "participant" => (Role::Participant, PARTICIPANT_STEPS),
            _ => return Err("only coordinator and participant can crash".to_owned()),
        };
        let step = match (who, step) {
            (Role::Coordinator, "decided") => "decision-durable",
            // The bank has sent its yes vote and does not know the decision.
            (Role::Participant, "prepared") => "vote-sent",
            // The branch is durably prepared, and the vote has not been sent.
            (Role::Participant, "promised") => "prepared",
            (_, step) => step,
        };
        if known.contains(&step) {
            Ok(Self { who, step: step.to_owned() })
        } else {
            Err(format!("the steps are {}", known.join(", ")))
        }
    }
}

impl fmt::Display for Crash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let who = match self.who {
            Role::Coordinator => "coordinator",
            Role::Participant => "participant",
        };
        write!(f, "{who}@{}", self.step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_is_who_and_where() {
        let crash: Crash = "coordinator@decided".parse().unwrap();
        assert_eq!(crash.to_string(), "coordinator@decision-durable");
        assert_eq!("participant@promised".parse::<Crash>().unwrap().step, "prepared");
        let crash: Crash = "participant@prepared".parse().unwrap();
        assert_eq!(crash.to_string(), "participant@vote-sent");
        for bad in ["coordinator", "coordinator@lunch", "bank@prepared", "participant@decision-durable"] {
            assert!(bad.parse::<Crash>().is_err(), "{bad}");
        }
    }
}

//! What a comparison of transfers measures.

use std::time::Duration;

use pactum_terminal::Failure;

use super::kind::Kind;
use crate::options::Transfer;

const ROUNDS: u32 = 9;
const MEASURE: Duration = Duration::from_secs(2);
/// On hot rows a transfer can wait for seconds.
const MEASURE_HOT: Duration = Duration::from_secs(4);

/// One row of the report.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    pub kind: Kind,
    pub in_flight: u32,
    /// Whether a further run counts its round trips and messages.
    pub counted: bool,
}

/// The rows, and the conditions that all of them share.
#[derive(Clone, Debug)]
pub struct Plan {
    /// In the order of a round.
    pub cases: Vec<Case>,
    pub rounds: u32,
    /// The duration of one measurement.
    pub time: Duration,
    /// Hot rows: all transfers share this many accounts of each bank.
    pub accounts: Option<u32>,
    pub log_delay: Option<Duration>,
    pub database_delay: Option<Duration>,
    /// Whether the resident memory is read while the load runs.
    pub memory: bool,
}

impl Plan {
    /// Without delays.
    pub fn new(cases: Vec<Case>, accounts: Option<u32>, rounds: Option<u32>, time: Option<Duration>) -> Self {
        let rounds = rounds.unwrap_or(ROUNDS);
        let time = time.unwrap_or(if accounts.is_some() { MEASURE_HOT } else { MEASURE });
        Self { cases, rounds, time, accounts, log_delay: None, database_delay: None, memory: false }
    }

    /// What the command line asks for.
    pub fn of(options: &Transfer) -> Result<Self, Failure> {
        let Transfer { in_flight, only, accounts, database_delay, memory, no_counts, common } = options;
        let possible: &[Kind] = if accounts.is_some() { &Kind::HOT } else { &Kind::ALL };
        if let Some(kind) = only.iter().find(|kind| !possible.contains(kind)) {
            let names = Kind::HOT.map(Kind::name).join(", ");
            let refused = Failure::usage(format!("{} does not run with --accounts", kind.name()));
            return Err(refused.next(format!("choose among {names}")));
        }
        let usual = if memory.is_some() { &[Kind::Readme] } else { possible };
        let chosen = if only.is_empty() { usual } else { only };
        let counted = !no_counts && accounts.is_none() && memory.is_none();
        let mut cases = Vec::new();
        for &in_flight in in_flight {
            let kinds = possible.iter().filter(|kind| chosen.contains(kind));
            cases.extend(kinds.map(|&kind| Case { kind, in_flight, counted }));
        }
        let rounds = memory.map(|_| 1).or(common.rounds);
        Ok(Self {
            log_delay: common.log_delay,
            database_delay: *database_delay,
            memory: memory.is_some(),
            ..Self::new(cases, *accounts, rounds, memory.or(common.measure))
        })
    }
}

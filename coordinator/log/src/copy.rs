//! What the logs in PostgreSQL and SQLite have in common about a copy of their files (B18).
//!
//! A copy has the identity and the cluster name of the original, and lacks what the original has decided since. If one of
//! its participants reaches a database of the original, it would abort the branches there. So a log that is found at a
//! new address is treated like one that went back in time, until an operator releases it or *forks* it.

use pactum_core::id::Cluster;

use super::DecisionLogError;

/// Why a log at a new address is in doubt.
pub(super) fn moved(known: &str, address: &str) -> String {
    format!(
        "it was used at {known}, and is at {address} now (if it was moved, release it; if it is a copy and the original \
         goes on, run `pactum log fork` and do not release it)"
    )
}

/// Refuses to fork a log that may be the original, or is in use.
pub(super) fn check_fork(is_in_doubt: bool, live: i64) -> Result<(), DecisionLogError> {
    let (found, remedy) = match (is_in_doubt, live) {
        (true, 0) => return Ok(()),
        (false, _) => (
            "not known to be a copy, or forked already".into(),
            "make sure that this is not the original; if it is a copy, stop its coordinators and run `pactum log doubt` first",
        ),
        (true, _) => (
            format!("in use by {live} coordinators"),
            "stop them; if they were killed, run `pactum log doubt` first",
        ),
    };
    Err(DecisionLogError::Refused { setting: "the log", found, remedy })
}

/// The name of a fork, in the form that a new log has.
pub(super) fn new_cluster() -> Cluster {
    Cluster::new(&format!("{:012x}", rand::random::<u64>() >> 16)).expect("twelve hexadecimal digits")
}

/// The event that a fork leaves in the log.
pub(super) fn forked(from: &Cluster, to: &Cluster, reason: &str) -> String {
    format!("forked from the cluster {from} as {to}: {reason}")
}

//! What the logs in PostgreSQL and SQLite have in common about a copy of their files (B18).
//!
//! A copy has the identity and the cluster name of the original, and lacks what the original has decided since. If one of
//! its participants reaches a database of the original, it would abort the branches there. So a log that is found at a
//! new address is treated like one that went back in time, until an operator releases it or *forks* it.

use pactum_core::id::Cluster;

use super::{DecisionLogError, LogEventKind, LogStatus};

/// Marks the event of a doubt that began at a new address. Logs have stored it, so it must stay.
const WAS_USED_AT: &str = "it was used at ";

/// Says that a log has a new address.
pub(super) fn moved(known: &str, address: &str) -> String {
    format!("{WAS_USED_AT}{known}, and is at {address} now")
}

/// Why a log is in doubt if nothing but its address is new.
pub(super) fn only_moved(moved: &str) -> String {
    format!(
        "{moved} (if it was moved, release it; if it is a copy and the original goes on, run `pactum log fork` and do not \
         release it)"
    )
}

impl LogStatus {
    /// Checks that the log may be a copy, and is not in use. An original that was moved passes too.
    ///
    /// # Errors
    /// [`DecisionLogError::Refused`]: it must not be [forked](super::DecisionLog::fork).
    pub fn check_fork(&self) -> Result<(), DecisionLogError> {
        let has_moved = self
            .events
            .iter()
            .take_while(|event| event.kind != LogEventKind::Released || event.incarnation.is_some())
            .any(|event| event.kind == LogEventKind::Doubted && event.detail.contains(WAS_USED_AT));
        let live = self.incarnations.iter().filter(|seen| seen.live).count();
        let (found, remedy) = if !self.absent_doubted {
            (
                "not known to be a copy, or forked already".into(),
                "check the address; if it is a copy that was not noticed, give its system an empty log instead",
            )
        } else if !has_moved {
            (
                "in doubt, but not at a new address, so it may be the original".into(),
                "after a restore or a failover, compare the databases and run `pactum log release`; if it is a copy, \
                 give its system an empty log instead",
            )
        } else if live > 0 {
            (
                format!("in use by {live} coordinators"),
                "stop them; if they were killed, run `pactum log doubt` first",
            )
        } else {
            return Ok(());
        };
        Err(DecisionLogError::Refused { setting: "the log", found, remedy })
    }
}

/// The name of a fork, in the form that a new log has.
pub(super) fn new_cluster() -> Cluster {
    Cluster::new(&format!("{:012x}", rand::random::<u64>() >> 16)).expect("twelve hexadecimal digits")
}

/// The event that a fork leaves in the log.
pub(super) fn forked(from: &Cluster, to: &Cluster, reason: &str) -> String {
    format!("forked from the cluster {from} as {to}: {reason}")
}

//! Why there is no consistent view.

use pactum_core::id::{Cluster, Gid, ResourceName};

use crate::DecisionLogError;
use crate::causes::chain;

/// Why there is no consistent view. The reader must discard the snapshots that it has taken.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// A branch of a commit does not end.
    #[error("the transaction {0} has committed, but is still prepared in {1}; `pactum tx show {0}` says why")]
    Stuck(Gid, ResourceName),
    /// A branch is in quarantine, or too few servers of the log know its transaction.
    #[error(
        "the transaction {0} is prepared in {1}, and the log cannot tell whether it has committed; see `pactum quarantine list`"
    )]
    Unclear(Gid, ResourceName),
    /// A branch has ended without the decision.
    #[error(
        "the transaction {0} has a heuristic outcome in {1}; correct the data, then run `pactum tx forget {0}`"
    )]
    Heuristic(Gid, ResourceName),
    /// The hold does not bind all who commit in a database.
    #[error(
        "{1} has a prepared branch of another log (cluster {0}); all transactions in it must use this log"
    )]
    OtherLog(Cluster, ResourceName),
    /// The log needs an operator.
    #[error("{0}")]
    LogRefuses(String),
    /// The log has failed.
    #[error("{0}")]
    LogFailed(String),
    /// The hold was over too soon.
    #[error("the databases did not answer within the second for which commits may be held")]
    Lapsed,
    /// No attempt came to an end.
    #[error("the log or a database did not answer in time")]
    TimedOut,
    /// The reader has failed.
    #[error("{0}")]
    Reader(String),
}

impl SnapshotError {
    /// Whether a later attempt may succeed without an operator.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Stuck(..) | Self::LogFailed(_) | Self::Lapsed | Self::TimedOut)
    }
}

impl From<DecisionLogError> for SnapshotError {
    fn from(error: DecisionLogError) -> Self {
        let kind =
            if matches!(error, DecisionLogError::Database(_)) { Self::LogFailed } else { Self::LogRefuses };
        kind(chain(&error))
    }
}

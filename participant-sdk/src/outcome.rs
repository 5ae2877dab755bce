//! The outcome of a transaction, as an application gets it.

use pactum_core::coordinator::TransactionOutcome;
use pactum_core::id::Branch;
use pactum_core::outcome::HeuristicOutcome;
use pactum_core::vote::{AbortCause, AbortReason};

/// How a transaction was decided. This never changes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the transaction may have aborted: look at this, or await the commit or submit without `outcome()`"]
pub enum Outcome {
    /// The decision to commit is durable. Every branch has committed or will.
    Committed {
        /// No branch had written anything. A later question may then be answered with *no record* or
        /// *aborted*, which makes no difference to any data.
        read_only: bool,
        /// Branches that had not committed yet when the answer was given. They will, but until then reads of
        /// their databases may not see the transaction's writes.
        unfinished: Vec<Branch>,
        /// Set if branches ended against the decision, as by an operator. The databases then disagree.
        heuristic: Option<HeuristicOutcome>,
    },
    /// The transaction aborted. It has no effect unless `heuristic` is set.
    Aborted {
        /// Why it aborted.
        reason: AbortReason,
        /// Branches that had not ended when the answer was given. They may still hold locks.
        unfinished: Vec<Branch>,
        /// Set if branches ended against the decision, as by an operator. The databases then disagree.
        heuristic: Option<HeuristicOutcome>,
    },
}

impl Outcome {
    /// Whether the transaction committed.
    pub fn is_committed(&self) -> bool {
        matches!(self, Self::Committed { .. })
    }

    /// Why the transaction aborted. `None` if it committed.
    pub fn abort_reason(&self) -> Option<&AbortReason> {
        match self {
            Self::Aborted { reason, .. } => Some(reason),
            Self::Committed { .. } => None,
        }
    }

    /// How branches ended against the decision. `None` if none did.
    pub fn heuristic(&self) -> Option<HeuristicOutcome> {
        match self {
            Self::Committed { heuristic, .. } | Self::Aborted { heuristic, .. } => *heuristic,
        }
    }

    /// Committed without any branch, and so without a request.
    pub(crate) fn nothing_to_commit() -> Self {
        Self::Committed { read_only: true, unfinished: Vec::new(), heuristic: None }
    }

    /// Aborted by this application, which never asked to commit.
    pub(crate) fn aborted(reason: AbortReason) -> Self {
        Self::Aborted { reason, unfinished: Vec::new(), heuristic: None }
    }
}

/// How the branches have ended, if a participant has voted no because its work has committed alone, or may have.
pub(crate) fn of_lone_commit(reason: &AbortReason) -> Option<HeuristicOutcome> {
    match reason.cause() {
        Some(AbortCause::LoneCommit) => Some(HeuristicOutcome::Mixed),
        Some(AbortCause::SuspectedLoneCommit) => Some(HeuristicOutcome::Hazard),
        Some(_) | None => None,
    }
}

/// The answer of [`Pactum::outcome`](crate::client::Pactum::outcome).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Decided.
    Decided(Outcome),
    /// Not decided yet. Ask again later.
    Pending,
    /// A decision may or may not have been written. Ask again.
    Unknown,
    /// There is no record, which means neither committed nor aborted. Name the branches to get a definite
    /// answer.
    NoRecord,
    /// The log cannot tell: the transaction is too old, the log was restored since, or it is another log.
    Forgotten,
}

impl From<TransactionOutcome> for Standing {
    fn from(outcome: TransactionOutcome) -> Self {
        match outcome {
            TransactionOutcome::Pending => Self::Pending,
            TransactionOutcome::Committed { read_only, unfinished, heuristic } => {
                Self::Decided(Outcome::Committed { read_only, unfinished, heuristic })
            }
            TransactionOutcome::Aborted { reason, unfinished, heuristic } => {
                let heuristic = heuristic.or(of_lone_commit(&reason));
                Self::Decided(Outcome::Aborted { reason, unfinished, heuristic })
            }
            TransactionOutcome::Unknown => Self::Unknown,
            TransactionOutcome::NoRecord => Self::NoRecord,
            TransactionOutcome::Forgotten => Self::Forgotten,
        }
    }
}

//! The decision on a transaction, what in fact happened at each branch, and how the branches' outcomes combine.

use std::sync::Arc;

use smol_str::SmolStr;

use crate::id::{Branch, BranchId, TransactionId};
pub use crate::labels::Labels;
use crate::vote::{AbortReason, Evidence};

/// The write-once value of a global transaction's register (law 1).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Decision {
    /// All branches commit.
    Commit,
    /// All branches abort.
    Abort,
}

/// What in fact happened at one branch.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum BranchOutcome {
    /// Committed, as decided.
    Committed,
    /// Ended without effect, as decided.
    Aborted,
    /// Ended without the decision.
    Heuristic(HeuristicOutcome),
}

/// A branch that ended without the decision (X/Open XA specification, section 2.3.3,
/// *Heuristic branch completion*).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum HeuristicOutcome {
    /// Committed although the decision was abort, or before there was a decision.
    Committed,
    /// Aborted although the decision was commit.
    Aborted,
    /// Parts of it committed and parts aborted.
    Mixed,
    /// It cannot be found out any more.
    Hazard,
}

/// How the outcomes of several branches combine with the decision.
///
/// `None` where every branch followed the decision.
pub fn combine<'a>(
    decision: Decision,
    outcomes: impl IntoIterator<Item = &'a BranchOutcome>,
) -> Option<HeuristicOutcome> {
    let (mut committed, mut aborted, mut mixed, mut hazard) = (false, false, false, false);
    for outcome in outcomes {
        match outcome {
            BranchOutcome::Committed | BranchOutcome::Heuristic(HeuristicOutcome::Committed) => {
                committed = true;
            }
            BranchOutcome::Aborted | BranchOutcome::Heuristic(HeuristicOutcome::Aborted) => {
                aborted = true;
            }
            BranchOutcome::Heuristic(HeuristicOutcome::Mixed) => mixed = true,
            BranchOutcome::Heuristic(HeuristicOutcome::Hazard) => hazard = true,
        }
    }
    match (decision, committed, aborted) {
        _ if mixed || (committed && aborted) => Some(HeuristicOutcome::Mixed),
        _ if hazard => Some(HeuristicOutcome::Hazard),
        (Decision::Commit, _, true) => Some(HeuristicOutcome::Aborted),
        (Decision::Abort, true, _) => Some(HeuristicOutcome::Committed),
        _ => None,
    }
}

/// What an application says about its transaction. It is for people, except for the label of its
/// [commit order](crate::commit_order).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Details {
    /// Short name of the kind of transaction, for example `transfer`.
    pub name: SmolStr,
    /// Labels, for example `order=4711`.
    pub labels: Labels,
    /// W3C `traceparent` at begin; empty if none.
    pub traceparent: SmolStr,
    /// Digest of a one-shot request, so that the same gid with another body is refused (I8).
    pub digest: Option<[u8; 16]>,
}

/// A branch inside a decision record, with the evidence of its vote.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct DecidedBranch {
    /// The branch.
    pub branch: Branch,
    /// The execution that voted. A commit applies to this execution only (law 1).
    pub evidence: Evidence,
}

/// One row of the decision log.
///
/// A commit names the branches that voted commit, each with its evidence, and none that voted read-only. An abort
/// names no branches.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct DecisionRecord {
    /// The transaction.
    pub id: TransactionId,
    /// The decision.
    pub decision: Decision,
    /// Why it aborted; `None` for a commit.
    pub reason: Option<AbortReason>,
    /// The branches to commit; empty for an abort.
    pub branches: Arc<[DecidedBranch]>,
    /// What the application said about it.
    pub details: Arc<Details>,
}

impl DecisionRecord {
    /// An abort record, for closing a transaction.
    pub fn abort(id: TransactionId, reason: AbortReason) -> Self {
        Self {
            id,
            decision: Decision::Abort,
            reason: Some(reason),
            branches: Arc::new([]),
            details: Arc::default(),
        }
    }

    /// The branch that writes this record [in its own commit](Evidence::of_last_branch). Nothing else may write it.
    pub fn last_branch(&self) -> Option<&DecidedBranch> {
        self.branches.iter().find(|decided| decided.evidence.is_of_last_branch())
    }

    /// The decided branch of that id, if the record names it.
    pub fn branch(&self, id: BranchId) -> Option<&DecidedBranch> {
        self.branches.iter().find(|decided| decided.branch.id == id)
    }
}

/// The log's answer to a proposal (law 5: unknown is a value).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ProposalResult {
    /// Our record was written and is durable.
    Won,
    /// The log had this record already, and it is durable. It may be our own, from an attempt whose answer was
    /// lost. Follow it.
    Lost(Box<DecisionRecord>),
    /// Nothing was written and there is no record, because our incarnation has been ended. Only for commit
    /// proposals; close the transaction next.
    Fenced,
    /// The gid is at or below the floor: nothing was written, and nothing can be known (law 7).
    Forgotten,
    /// Nothing was written and no record is found. But the log went back in time (a restore, or a failover that
    /// lost writes) since this transaction's owner last vouched for it, so a commit may have been lost. Only for
    /// abort proposals. It does not mean abort until an operator releases the owner's incarnation (B4, B5). Ask
    /// again later.
    Doubted,
    /// It may have been written, or may be written later. Neither success nor failure: ask again.
    Unknown,
}

/// The log's answer to a look-up, which does not write.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum LookUpResult {
    /// The log has this record.
    Stands(Box<DecisionRecord>),
    /// No row. Not "aborted": a commit may still be written (law 5).
    NoRecord,
    /// The gid is at or below the floor.
    Forgotten,
    /// The log did not answer.
    Unknown,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcomes_combine_against_the_decision() {
        use BranchOutcome::{Aborted, Committed, Heuristic};
        use HeuristicOutcome as H;
        let cases: [(Decision, &[BranchOutcome], Option<H>); 8] = [
            (Decision::Commit, &[Committed, Committed], None),
            (Decision::Abort, &[Aborted, Aborted], None),
            (Decision::Commit, &[], None),
            (Decision::Commit, &[Committed, Heuristic(H::Aborted)], Some(H::Mixed)),
            (Decision::Commit, &[Heuristic(H::Aborted)], Some(H::Aborted)),
            (Decision::Abort, &[Heuristic(H::Committed), Heuristic(H::Committed)], Some(H::Committed)),
            (Decision::Commit, &[Committed, Heuristic(H::Hazard)], Some(H::Hazard)),
            (Decision::Commit, &[Heuristic(H::Mixed), Heuristic(H::Hazard)], Some(H::Mixed)),
        ];
        for (decision, outcomes, expected) in cases {
            assert_eq!(combine(decision, outcomes), expected, "{decision:?} {outcomes:?}");
        }
    }
}

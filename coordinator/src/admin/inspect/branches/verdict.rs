//! What will happen to a prepared branch: a verdict, and a sentence that says what to do.
//!
//! `pactum_core::verdict` finds the verdict. This file collects its input, and explains the result to people.

use pactum_core::coordinator::TransactionView;
use pactum_core::id::{BranchId, ResourceName, TransactionId};
use pactum_core::outcome::DecisionRecord;
use pactum_core::verdict::{self, Execution, Known, Verdict};
use pactum_core::vote::Evidence;
use pactum_proto::v1;
use pactum_proto::v1::BranchVerdict;

use crate::decision_log::SURVIVES;

/// A branch that is prepared in a database.
#[derive(Clone, Debug)]
pub(super) struct Prepared {
    pub(super) resource: ResourceName,
    pub(super) id: TransactionId,
    pub(super) branch: BranchId,
    /// The evidence of the prepared execution; `None` if the participant did not send it.
    pub(super) evidence: Option<Evidence>,
    /// The participant's full report.
    pub(super) finding: v1::BranchFinding,
}

/// The state of a transaction's owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// It is this coordinator.
    Us,
    /// Another coordinator, which is alive.
    Alive { address: String },
    /// It has ended. If it is `doubted`, a missing record does not mean abort.
    Ended { doubted: bool },
    /// The log did not answer.
    Unknown { why: String },
}

/// What is known of a branch's transaction.
#[derive(Clone, Debug)]
pub(super) enum BranchFacts<'a> {
    /// It is open here.
    Open(&'a TransactionView),
    /// This record is in the log. The owner's state is there if it was looked up.
    Decided(&'a DecisionRecord, Option<Owner>),
    /// The log has no record, although it would have one if there were a decision to commit.
    NoRecord(Owner),
    /// Its commit survives on a minority of the log's servers.
    Survives,
    /// It is at or below the log's floor.
    Forgotten,
    /// The log did not answer, and why.
    Silent(Option<&'a str>),
}

/// Whether the branch will not end by itself.
pub(super) fn is_stuck(verdict: BranchVerdict) -> bool {
    matches!(verdict, BranchVerdict::Orphan | BranchVerdict::Quarantined)
}

impl BranchFacts<'_> {
    /// The verdict, with a sentence that explains it.
    pub(super) fn judge(&self, prepared: &Prepared) -> (BranchVerdict, String) {
        let known = self.known(prepared);
        let verdict = match known.verdict() {
            Verdict::Commit => BranchVerdict::Commit,
            Verdict::Abort => BranchVerdict::Abort,
            Verdict::Owned => BranchVerdict::Owned,
            Verdict::Orphan => BranchVerdict::Orphan,
            Verdict::Quarantined => BranchVerdict::Quarantined,
            Verdict::Unknown => BranchVerdict::Unknown,
        };
        (verdict, self.sentence(known, prepared))
    }

    fn known(&self, prepared: &Prepared) -> Known {
        let evidence = prepared.evidence.as_ref();
        match self {
            Self::Open(open) => {
                let view = open.branches.iter().find(|view| view.branch.id == prepared.branch);
                let vote = view.and_then(|view| view.vote.as_ref());
                Known::from_owner(open.phase, open.held.is_some(), vote, evidence)
            }
            Self::Decided(record, _) => Known::from_record(record, prepared.id, prepared.branch, evidence),
            // Our own transaction that is neither open nor recorded was aborted.
            Self::NoRecord(Owner::Us) => Known::Abort,
            Self::NoRecord(Owner::Alive { .. }) => Known::Undecided(verdict::Owner::Alive),
            Self::NoRecord(Owner::Ended { doubted: false }) => Known::Undecided(verdict::Owner::Ended),
            Self::NoRecord(Owner::Ended { doubted: true }) | Self::Survives => Known::InDoubt,
            Self::NoRecord(Owner::Unknown { .. }) | Self::Silent(_) => Known::NoAnswer,
            Self::Forgotten => Known::Forgotten,
        }
    }

    fn sentence(&self, known: Known, prepared: &Prepared) -> String {
        let gid = prepared.id.gid.as_uuid().simple();
        let by_hand = format!("`pactum tx overrule {gid} --resource {}` ends it", prepared.resource);
        match known {
            Known::Commit(Execution::Decided) => format!("commit is decided: {}", self.who_ends(prepared)),
            Known::Commit(Execution::Other(_)) => {
                "commit is decided for another execution of this branch: this one is rolled back after that one has \
                 committed; after a heuristic outcome it waits for an operator: see `pactum branch list`"
                    .to_owned()
            }
            Known::Commit(Execution::NotNamed) => {
                "commit is decided without this branch: it is rolled back when its participant inquires".to_owned()
            }
            Known::Commit(Execution::Unclear) => {
                "commit is decided, but its participant does not say which execution is prepared: ask again"
                    .to_owned()
            }
            Known::Abort => format!("abort is decided: {}", self.who_ends(prepared)),
            Known::Undecided(verdict::Owner::Alive) => {
                if let Self::NoRecord(Owner::Alive { address }) = self {
                    format!("{} has not decided it yet", at(address))
                } else {
                    format!("this coordinator has not decided it yet: see `pactum tx show {gid}`")
                }
            }
            Known::Undecided(verdict::Owner::Silent | verdict::Owner::Ended) => format!(
                "nothing is decided and its coordinator has ended: the next inquiry aborts it, and so does `pactum \
                 tx resolve {gid}`"
            ),
            Known::InDoubt if matches!(self, Self::Survives) => {
                format!("{SURVIVES}: compare the databases; then `pactum quarantine release` commits it, or {by_hand}")
            }
            Known::InDoubt => format!(
                "the log went back in time and may have lost its commit: compare the databases; then `pactum \
                 quarantine release` allows the abort, or {by_hand}"
            ),
            Known::Forgotten => format!(
                "the log has deleted its records of that time, so the decision is not known: compare the databases; \
                 then {by_hand}"
            ),
            Known::Unreadable | Known::NoAnswer | Known::OtherCluster => {
                let why = match self {
                    Self::NoRecord(Owner::Unknown { why }) => why,
                    Self::Silent(Some(why)) => *why,
                    Self::Open(_)
                    | Self::Decided(..)
                    | Self::NoRecord(_)
                    | Self::Survives
                    | Self::Forgotten
                    | Self::Silent(None) => "no answer came",
                };
                format!("the log did not answer, so the decision is not known: {why}; ask again")
            }
        }
    }

    /// Says who will deliver the decision to the branch.
    fn who_ends(&self, prepared: &Prepared) -> String {
        match self {
            Self::Open(_) => {
                format!(
                    "this coordinator delivers it; see `pactum tx show {}`",
                    prepared.id.gid.as_uuid().simple()
                )
            }
            Self::Decided(_, Some(Owner::Alive { address })) => format!("{} delivers it", at(address)),
            Self::Decided(..) | Self::NoRecord(_) | Self::Survives | Self::Forgotten | Self::Silent(_) => {
                "its participant will ask for the decision and end the branch".to_owned()
            }
        }
    }
}

/// Names a coordinator by its address.
fn at(address: &str) -> String {
    if address.is_empty() {
        "another coordinator".to_owned()
    } else {
        format!("the coordinator at {address}")
    }
}

#[cfg(test)]
mod tests;

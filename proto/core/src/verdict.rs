//! Decides what happens to a prepared branch, and what an operator may do with it.
//!
//! A participant's inquiry, the list of prepared branches, the acts of operators and `pactum branch finish`
//! all use this file, so that they cannot disagree. It takes what is known ([`Known`]) and returns what will
//! happen by itself ([`Verdict`]) and what may be done ([`Act`]). It does no I/O: the caller has read the log,
//! the branch's database, and which coordinators are alive.
//!
//! A branch that is prepared belongs to a transaction whose register is the log, since a branch that is its own
//! register is committed without being prepared. So closing the transaction in the log is right. The exception
//! is a branch whose marker row says that it *has* committed: another execution of it is prepared now, and
//! nothing is written about it in the log.

use crate::coordinator::Phase;
use crate::id::{BranchId, TransactionId};
use crate::outcome::{Decision, DecisionRecord, HeuristicOutcome};
use crate::vote::{Evidence, Vote};

/// What is known of the transaction that a prepared branch belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Known {
    /// Commit is decided.
    Commit(Execution),
    /// Abort is decided, or can be concluded: its owner has let it go, or another transaction has its gid.
    Abort,
    /// Nothing is decided.
    Undecided(Owner),
    /// There is no record, and the log went back in time: a commit may be lost.
    InDoubt,
    /// It is older than the log remembers.
    Forgotten,
    /// A record exists and cannot be read.
    Unreadable,
    /// The log did not answer.
    NoAnswer,
    /// The log that was asked belongs to another cluster, and decides nothing about this branch.
    OtherCluster,
}

/// How the execution that is prepared relates to the one that was decided to commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Execution {
    /// They are the same.
    Decided,
    /// Another one was decided. What became of that, if its database was asked.
    Other(Option<ExecutionOutcome>),
    /// The commit does not name this branch.
    NotNamed,
    /// It is not known which one is prepared, or the record's evidence is of a later version.
    Unclear,
}

/// What became of an execution, by the evidence of its database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ExecutionOutcome {
    /// It committed.
    Committed,
    /// It was rolled back.
    Aborted,
    /// It has not ended yet.
    InProgress,
    /// Its database cannot tell any more.
    Unprovable,
}

/// The coordinator that owns an undecided transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Owner {
    /// It runs.
    Alive,
    /// It has not ended, but its heartbeat has stopped.
    Silent,
    /// It has ended.
    Ended,
}

/// What happens to the branch if no person does anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// It is committed.
    Commit,
    /// It is rolled back.
    Abort,
    /// Its coordinator will decide.
    Owned,
    /// No coordinator will decide it. The next inquiry aborts its transaction.
    Orphan,
    /// Nothing: a person must compare the databases.
    Quarantined,
    /// It cannot be said now.
    Unknown,
}

/// What a person wants done with a branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Wish {
    /// End it as decided; abort its transaction if nothing is decided.
    /// `close_owned`: also where its coordinator is alive.
    Finish {
        /// See above.
        close_owned: bool,
    },
    /// End it so, against the decision or without one.
    /// `without_log`: the log is known to be unreachable, and the person does not want to wait for it.
    Overrule {
        /// How.
        end: Decision,
        /// See above.
        without_log: bool,
        /// As for [`Finish`](Self::Finish), where nothing has to be overruled.
        close_owned: bool,
    },
}

/// What is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Act {
    /// End the branch as is decided.
    AsDecided(Decision),
    /// Abort its transaction in the log; then end the branch as the log says.
    Close,
    /// End the branch by hand.
    ByHand {
        /// How.
        end: Decision,
        /// The heuristic outcome that is kept beside the decision; `None` if it contradicts none.
        outcome: Option<HeuristicOutcome>,
    },
    /// Nothing.
    Refused(Refusal),
}

/// Why nothing is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// Commit is decided for another execution, which has not committed as far as is known. This one may hold
    /// the only copy of the work.
    OtherExecution(Option<ExecutionOutcome>),
    /// It is unknown whether the decided execution is the one that is prepared.
    ExecutionUnclear,
    /// Commit is decided without this execution: its work is done already, or was never part of it.
    NotDecided,
    /// The branch has committed before, in one phase; what is prepared is a second execution.
    CommittedBefore,
    /// Its coordinator is alive and will decide.
    Owned,
    /// Nothing is decided, and the log can be asked: a commit by hand could contradict the decision.
    CommitAheadOfDecision,
    /// [`Known::InDoubt`].
    InDoubt,
    /// [`Known::Forgotten`].
    Forgotten,
    /// [`Known::Unreadable`].
    Unreadable,
    /// [`Known::NoAnswer`].
    NoAnswer,
    /// [`Known::OtherCluster`].
    OtherCluster,
}

impl Execution {
    /// Compares the execution that is prepared with the one that a commit names, if it names the branch.
    pub fn of(decided: Option<&Evidence>, prepared: Option<&Evidence>) -> Self {
        match (decided, prepared) {
            (None, _) => Self::NotNamed,
            (Some(_), None) => Self::Unclear,
            (Some(decided), Some(prepared)) if decided.same_execution(prepared) => Self::Decided,
            (Some(_), Some(_)) => Self::Other(None),
        }
    }
}

impl Known {
    /// What a record says about a branch of the transaction `id`. A record of another owner's transaction under the
    /// same gid means that this one has not been committed and never can be.
    pub fn from_record(
        record: &DecisionRecord,
        id: TransactionId,
        branch: BranchId,
        prepared: Option<&Evidence>,
    ) -> Self {
        match record.decision {
            Decision::Commit if record.id == id => {
                let decided = record.branch(branch).map(|decided| &decided.evidence);
                Self::Commit(Execution::of(decided, prepared))
            }
            Decision::Commit | Decision::Abort => Self::Abort,
        }
    }

    /// What the coordinator that owns an open transaction knows of a branch. `held`: its abort waits because the
    /// log went back in time. `vote`: the branch's vote.
    pub fn from_owner(phase: Phase, held: bool, vote: Option<&Vote>, prepared: Option<&Evidence>) -> Self {
        match phase {
            _ if held => Self::InDoubt,
            Phase::Active | Phase::Preparing | Phase::Deciding => Self::Undecided(Owner::Alive),
            Phase::Committing => {
                let decided = match vote {
                    Some(Vote::Commit(evidence)) => Some(evidence),
                    Some(Vote::ReadOnly | Vote::Abort(_)) | None => None,
                };
                Self::Commit(Execution::of(decided, prepared))
            }
            Phase::Aborting => Self::Abort,
        }
    }

    /// What happens to the branch if no person does anything.
    pub fn verdict(self) -> Verdict {
        match self {
            Self::Commit(Execution::Decided) => Verdict::Commit,
            Self::Commit(
                Execution::NotNamed | Execution::Other(None | Some(ExecutionOutcome::Committed)),
            )
            | Self::Abort => Verdict::Abort,
            Self::Undecided(Owner::Alive) => Verdict::Owned,
            Self::Undecided(Owner::Silent | Owner::Ended) => Verdict::Orphan,
            Self::Commit(Execution::Other(Some(
                ExecutionOutcome::Aborted | ExecutionOutcome::Unprovable,
            )))
            | Self::InDoubt
            | Self::Forgotten => Verdict::Quarantined,
            Self::Commit(Execution::Other(Some(ExecutionOutcome::InProgress)) | Execution::Unclear)
            | Self::Unreadable
            | Self::NoAnswer
            | Self::OtherCluster => Verdict::Unknown,
        }
    }

    /// What is done if a person wants this. `committed_before`: the branch's marker row says that it has committed.
    pub fn act(self, wish: Wish, committed_before: bool) -> Act {
        match wish {
            Wish::Finish { close_owned } => self.finish(close_owned, committed_before),
            Wish::Overrule { end, without_log, close_owned } => {
                self.overrule(end, without_log, close_owned, committed_before)
            }
        }
    }

    fn finish(self, close_owned: bool, committed_before: bool) -> Act {
        match self {
            Self::Commit(Execution::Decided) => Act::AsDecided(Decision::Commit),
            // No decision can mean it any more, or its work is done.
            Self::Commit(Execution::NotNamed | Execution::Other(Some(ExecutionOutcome::Committed)))
            | Self::Abort => Act::AsDecided(Decision::Abort),
            Self::Commit(Execution::Other(execution_outcome)) => {
                Act::Refused(Refusal::OtherExecution(execution_outcome))
            }
            Self::Commit(Execution::Unclear) => Act::Refused(Refusal::ExecutionUnclear),
            Self::Undecided(_) if committed_before => Act::Refused(Refusal::CommittedBefore),
            Self::Undecided(Owner::Alive) if !close_owned => Act::Refused(Refusal::Owned),
            Self::Undecided(_) => Act::Close,
            Self::InDoubt => Act::Refused(Refusal::InDoubt),
            Self::Forgotten => Act::Refused(Refusal::Forgotten),
            Self::Unreadable => Act::Refused(Refusal::Unreadable),
            Self::NoAnswer => Act::Refused(Refusal::NoAnswer),
            Self::OtherCluster => Act::Refused(Refusal::OtherCluster),
        }
    }

    fn overrule(self, end: Decision, without_log: bool, close_owned: bool, committed_before: bool) -> Act {
        use HeuristicOutcome::{Aborted, Committed, Hazard};
        let by_hand = |outcome| Act::ByHand { end, outcome };
        let as_ended = if end == Decision::Commit { Committed } else { Aborted };
        match (self, end) {
            (
                Self::Commit(Execution::Decided | Execution::Other(Some(ExecutionOutcome::Aborted))),
                Decision::Abort,
            ) => by_hand(Some(Aborted)),
            (
                Self::Commit(Execution::NotNamed | Execution::Other(Some(ExecutionOutcome::Committed))),
                Decision::Commit,
            ) => Act::Refused(Refusal::NotDecided),
            // What became of the decided execution has to be known first.
            (Self::Commit(Execution::Other(None)), _) => Act::Refused(Refusal::OtherExecution(None)),
            // What is prepared may be the decided work, or the same work again.
            (
                Self::Commit(
                    Execution::Unclear
                    | Execution::Other(Some(
                        ExecutionOutcome::Aborted
                        | ExecutionOutcome::InProgress
                        | ExecutionOutcome::Unprovable,
                    )),
                ),
                _,
            ) => by_hand(Some(Hazard)),
            (Self::Abort, Decision::Commit) | (Self::InDoubt | Self::Forgotten, _) => by_hand(Some(as_ended)),
            (Self::Undecided(_), Decision::Abort) if committed_before => by_hand(None),
            (Self::Undecided(_), Decision::Commit) => Act::Refused(Refusal::CommitAheadOfDecision),
            (Self::NoAnswer, _) if without_log => by_hand(None),
            // It agrees with the decision, or becomes a closing.
            (
                Self::Commit(
                    Execution::Decided
                    | Execution::NotNamed
                    | Execution::Other(Some(ExecutionOutcome::Committed)),
                )
                | Self::Abort
                | Self::Undecided(_)
                | Self::Unreadable
                | Self::NoAnswer
                | Self::OtherCluster,
                _,
            ) => self.finish(close_owned, committed_before),
        }
    }
}

#[cfg(test)]
mod tests;

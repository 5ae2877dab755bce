//! The orders of the coordinator's core, as plain data.

use std::sync::Arc;
use std::time::Duration;

use super::event::{Operation, RequestId};
use crate::id::{Branch, Gid, Incarnation, TransactionId};
use crate::outcome::{BranchOutcome, DecisionRecord, Details, HeuristicOutcome};
use crate::verdict::{Execution, ExecutionOutcome, Known, Verdict};
use crate::vote::{AbortReason, Evidence};

/// An order to the shell.
///
/// `attempt` is 1 for the first messages of a phase, and grows with each retry. A retry may go to another instance.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Command {
    /// From now on the transaction is open. Comes before its other orders.
    Opened {
        /// The transaction.
        id: TransactionId,
        /// What the application said, if its commit was recovered from the log.
        recovered: Option<Arc<Details>>,
    },
    /// The transaction is not open any more. Comes after its other orders.
    Ended {
        /// The transaction.
        id: TransactionId,
        /// How it ended; `None` if that was not found out.
        outcome: Option<TransactionOutcome>,
    },
    /// Send Prepare to the branch's instance and to no other. If its session is not attached,
    /// report [`PrepareNotSent`](super::Event::PrepareNotSent).
    SendPrepare {
        /// The transaction.
        id: TransactionId,
        /// The branch.
        branch: Branch,
        /// The operation to execute first, for a one-shot transaction.
        operation: Option<Operation>,
        /// Commit at once through the marker.
        one_phase: bool,
        /// Until the deadline.
        time_left: Duration,
        /// What the application said; carries the trace context.
        details: Arc<Details>,
        /// The number of this attempt.
        attempt: u32,
    },
    /// Send Commit to any instance of the branch's resource, preferably the one that enlisted it.
    SendCommit {
        /// The transaction.
        id: TransactionId,
        /// The branch.
        branch: Branch,
        /// The execution to commit.
        evidence: Evidence,
        /// The number of this attempt.
        attempt: u32,
    },
    /// Send Abort to the instance that enlisted the branch; if it is not attached, to any of the resource.
    SendAbort {
        /// The transaction.
        id: TransactionId,
        /// The branch.
        branch: Branch,
        /// The number of this attempt.
        attempt: u32,
    },
    /// Send Settle to any instance of the resource: it writes the abort marker unless there is a marker, and
    /// reports which one is there.
    SendSettle {
        /// The transaction.
        id: TransactionId,
        /// The branch.
        branch: Branch,
        /// The number of this attempt.
        attempt: u32,
    },
    /// Write this record unless the log has one; by its [last branch](DecisionRecord::last_branch), if it has one.
    /// Answered exactly once, by [`ProposalAnswered`](super::Event::ProposalAnswered).
    Propose {
        /// The record.
        record: DecisionRecord,
    },
    /// Read the record, without writing. Answered once, by [`LookedUp`](super::Event::LookedUp).
    LookUp {
        /// The transaction.
        id: TransactionId,
        /// Returned in the answer.
        request: RequestId,
    },
    /// Answer a request. Each request is answered exactly once.
    Reply {
        /// The request.
        request: RequestId,
        /// The answer.
        answer: Answer,
    },
    /// Write a prepare record for operators: this transaction is still undecided. No outcome depends on it.
    RecordUndecided {
        /// The transaction.
        id: TransactionId,
        /// Its branches so far.
        branches: Vec<Branch>,
        /// What the application said.
        details: Arc<Details>,
        /// Since it began.
        age: Duration,
    },
    /// The prepare record is not needed any more.
    ForgetUndecided {
        /// The transaction.
        gid: Gid,
    },
    /// Record that every branch of a commit has finished, so that recovery does not repeat it.
    RecordFinished {
        /// The transaction.
        id: TransactionId,
    },
    /// Record that a branch ended without the decision. Kept until an operator dismisses it.
    RecordHeuristic {
        /// The transaction.
        id: TransactionId,
        /// The branch.
        branch: Branch,
        /// How it ended.
        outcome: HeuristicOutcome,
    },
    /// Abort is not sent to this branch any more, although it may still be prepared: its participant ends it after
    /// an inquiry. While the resource has no participant, operators are shown the branch.
    LeaveToInquiry {
        /// The transaction.
        id: TransactionId,
        /// The branch.
        branch: Branch,
    },
    /// Report a violation of the protocol: log an error and count it.
    ReportViolation {
        /// The transaction.
        id: TransactionId,
        /// What, in one sentence.
        what: String,
    },
}

/// The answer to a request.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Answer {
    /// Begin: the transaction is active.
    Begun,
    /// Enlist: the branch is part of the transaction.
    Enlisted,
    /// What is known of the outcome.
    Outcome(TransactionOutcome),
    /// Answers an inquiry.
    Inquiry(InquiryAnswer),
    /// The request was refused, and nothing was changed.
    Refused(Refusal),
}

/// What is known of a transaction.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum TransactionOutcome {
    /// Undecided; its owner is working on it.
    Pending,
    /// Committed; reported only after the register acknowledged it (law 2).
    Committed {
        /// No branch had written anything.
        read_only: bool,
        /// Branches that had not finished yet.
        unfinished: Vec<Branch>,
        /// Branches that ended against the decision.
        heuristic: Option<HeuristicOutcome>,
    },
    /// Aborted.
    Aborted {
        /// Why.
        reason: AbortReason,
        /// Branches that had not ended yet.
        unfinished: Vec<Branch>,
        /// Branches that ended against the decision.
        heuristic: Option<HeuristicOutcome>,
    },
    /// A decision may or may not have been written.
    Unknown,
    /// Nothing is recorded: neither committed nor aborted.
    NoRecord,
    /// At or below the floor: the log may have deleted its record.
    Forgotten,
}

/// The answer to an inquiry.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum InquiryAnswer {
    /// Commit this execution.
    Commit(Evidence),
    /// Abort.
    Abort,
    /// Undecided; ask again later.
    Wait {
        /// The owner.
        owner: Incarnation,
    },
    /// It cannot be known how the branch must end: leave it prepared until an operator acts.
    Quarantine,
}

impl InquiryAnswer {
    /// The answer to a participant that found a branch prepared.
    ///
    /// `decided` is the evidence that the commit names for the branch. `execution_outcome` is what became of that execution.
    /// Another one is rolled back only if it has committed, and may otherwise be the only copy of the work (law 1, H3).
    pub(super) fn new(
        mut known: Known,
        decided: Option<&Evidence>,
        execution_outcome: ExecutionOutcome,
        owner: Incarnation,
    ) -> Self {
        if let Known::Commit(Execution::Other(of_decided)) = &mut known {
            *of_decided = Some(execution_outcome);
        }
        match (known.verdict(), decided) {
            (Verdict::Commit, Some(decided)) => Self::Commit(decided.clone()),
            (Verdict::Abort, _) => Self::Abort,
            (Verdict::Orphan | Verdict::Quarantined, _) => Self::Quarantine,
            (Verdict::Commit | Verdict::Owned | Verdict::Unknown, _) => Self::Wait { owner },
        }
    }
}

/// Why a request was not carried out. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Hash, Debug, thiserror::Error)]
pub enum Refusal {
    /// At or below the log's floor (law 7).
    #[error("the gid is so old that the log may have deleted its record")]
    Forgotten,
    /// Unknown here, and at or below the start floor, so it is not started (law 10).
    #[error("the gid is too old for a new transaction; make a new gid")]
    TooOldToStart,
    /// Only the owner enlists and begins (law 9).
    #[error("the transaction belongs to another coordinator")]
    NotOwner,
    /// Enlist after commit was asked (E10).
    #[error("commit was already requested")]
    CommitAlreadyAsked,
    /// Enlist into, or Begin of, a transaction that has ended.
    #[error("the transaction has ended")]
    Ended,
    /// The branch's id is used by another branch of this transaction.
    #[error("another branch of the transaction has the same id")]
    BranchDiffers,
    /// The gid was used with another body (I8).
    #[error("the gid was already used with a different request")]
    RequestDiffers,
    /// More branches than [`Config::branches_max`](super::Config::branches_max).
    #[error("the transaction has too many branches")]
    TooManyBranches,
    /// The log cannot be written now; repeat later.
    #[error("the decision log cannot be written now")]
    LogUnavailable,
    /// This coordinator has no live incarnation now; repeat later.
    #[error("the coordinator has no live incarnation now")]
    NoIncarnation,
}

/// An open transaction, as operators see it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionView {
    /// The transaction.
    pub id: TransactionId,
    /// Its phase.
    pub phase: Phase,
    /// What the application said.
    pub details: Arc<Details>,
    /// Since it began (or was recovered).
    pub age: Duration,
    /// Why it aborts.
    pub reason: Option<AbortReason>,
    /// Its branches.
    pub branches: Vec<BranchView>,
    /// Time until the next retry.
    pub next_attempt_in: Option<Duration>,
    /// Whether the result of a write to the log is unknown.
    pub log_unknown: bool,
    /// Why it waits for an operator; `None` if it does not.
    pub held: Option<&'static str>,
    /// Whether the decision is made in its only branch's own database, and not in the log.
    pub own_register: bool,
    /// Time until its deadline; `None` if it will not be aborted by time any more.
    pub time_left: Option<Duration>,
}

impl TransactionView {
    /// Why a transaction is held after the log went back in time (B4, B5).
    pub const HELD_BY_DOUBT: &'static str = "the log went back in time, so a commit may be lost: \
         the transaction is not aborted until `pactum log release`";
}

/// One branch of a [`TransactionView`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BranchView {
    /// The branch.
    pub branch: Branch,
    /// Its vote.
    pub vote: Option<crate::vote::Vote>,
    /// How it ended.
    pub outcome: Option<BranchOutcome>,
    /// How often phase 2 was tried.
    pub attempts: u32,
    /// The last error.
    pub last_error: Option<Arc<str>>,
}

/// The phase of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Phase {
    /// Begun; commit was not requested yet.
    Active,
    /// Commit was requested; votes are coming in.
    Preparing,
    /// The decision is being written to the register, or the result of that is unknown.
    Deciding,
    /// Commit is decided.
    Committing,
    /// Abort is decided.
    Aborting,
}

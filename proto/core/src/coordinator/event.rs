//! The facts that the coordinator's core receives, as plain data.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::id::{Branch, BranchId, Gid, Incarnation, InstanceId, ResourceName, TransactionId};
use crate::outcome::{
    BranchOutcome, Decision, DecisionRecord, Details, HeuristicOutcome, LookUpResult, ProposalResult,
};
use crate::vote::{AbortReason, Evidence, Vote};

/// A request that waits for an [`Answer`](super::Answer). Chosen by the shell, unique while unanswered.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestId(pub u64);

/// When Commit and Submit are answered.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Wait {
    /// When every branch has finished, but at most [`Config::finished_bound`](super::Config::finished_bound) after
    /// the decision.
    #[default]
    Finished,
    /// As soon as the decision is durable.
    Decision,
}

/// An operation of a one-shot transaction, executed by the participant at Prepare.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Operation {
    /// The handler's name.
    pub name: Arc<str>,
    /// The handler's input.
    pub payload: Arc<[u8]>,
}

/// One branch of a one-shot transaction.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SubmittedBranch {
    /// The branch. Its instance is [`InstanceId::NIL`] if none was attached; the first one to attach is then asked,
    /// and no other after it (H3).
    pub branch: Branch,
    /// What to execute.
    pub operation: Operation,
}

/// The answer of a one-branch transaction's register, which is the branch's own database.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum RegisterAnswer {
    /// Committed, durably.
    Committed,
    /// Aborted: it cannot commit any more.
    Aborted(AbortReason),
    /// Not known yet: neither success nor failure (law 5).
    Unknown,
    /// At or below the floor of the marker table.
    Forgotten,
}

/// A fact that the core receives.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Event {
    /// An application begins a transaction by a call.
    BeginRequested {
        /// The transaction; the shell made the gid.
        id: TransactionId,
        /// What the application said about it, for operators.
        details: Arc<Details>,
        /// Until the deadline.
        timeout: Duration,
        /// The request to answer.
        request: RequestId,
    },
    /// A participant adds a branch.
    EnlistRequested {
        /// The transaction.
        id: TransactionId,
        /// The branch; its instance is the one that asks.
        branch: Branch,
        /// Until the deadline, as the context said.
        time_left: Duration,
        /// The request to answer.
        request: RequestId,
    },
    /// The application commits.
    CommitRequested {
        /// The transaction.
        id: TransactionId,
        /// All branches that the application knows of (law 9).
        branches: BTreeSet<Branch>,
        /// What the application said about it, if it was not begun by a call.
        details: Arc<Details>,
        /// Until the deadline, if it was not begun by a call.
        timeout: Duration,
        /// When to answer.
        wait: Wait,
        /// The request to answer.
        request: RequestId,
    },
    /// The application submits a one-shot transaction. Its digest is in `details`.
    SubmitRequested {
        /// The transaction; the caller made the gid.
        id: TransactionId,
        /// Its branches.
        branches: Vec<SubmittedBranch>,
        /// What the application said about it, with the digest of the request.
        details: Arc<Details>,
        /// Until the deadline.
        timeout: Duration,
        /// When to answer.
        wait: Wait,
        /// The request to answer.
        request: RequestId,
    },
    /// The application aborts.
    AbortRequested {
        /// The transaction.
        id: TransactionId,
        /// The branches that the application knows of, if it named them.
        branches: Option<BTreeSet<Branch>>,
        /// Why.
        reason: AbortReason,
        /// The request to answer.
        request: RequestId,
    },
    /// A request for the outcome. With the branch set, a transaction whose owner has ended is closed.
    OutcomeRequested {
        /// The transaction.
        id: TransactionId,
        /// The branch set, if the caller knows it.
        branches: Option<BTreeSet<Branch>>,
        /// The request to answer.
        request: RequestId,
    },
    /// An operator resolves an undecided transaction: it is closed with abort (law 11).
    ResolveRequested {
        /// The transaction.
        id: TransactionId,
        /// The branches of its prepare record, if one was found.
        branches: Option<BTreeSet<Branch>>,
        /// The operator's reason.
        reason: AbortReason,
        /// The request to answer.
        request: RequestId,
    },
    /// An operator asks to retry unfinished branches now.
    RetryRequested {
        /// The transaction.
        gid: Gid,
    },
    /// A branch waits for another transaction's lock, which waits for one of this transaction's: see
    /// [`deadlock`](crate::deadlock). The transaction aborts unless it is decided. The same is asked for a branch that
    /// waits behind an outage, or that has lost its locks.
    DeadlockFound {
        /// The transaction.
        gid: Gid,
        /// The branch in question.
        branch: BranchId,
        /// What to tell the application.
        reason: AbortReason,
    },
    /// A branch voted.
    VoteReceived {
        /// The transaction.
        id: TransactionId,
        /// The branch; its instance is the one that votes.
        branch: Branch,
        /// The vote.
        vote: Vote,
    },
    /// A vote was malformed and refused. It will not be sent again.
    VoteRefused {
        /// The transaction.
        id: TransactionId,
        /// The branch; its instance is the one that votes.
        branch: Branch,
        /// Why the transaction aborts.
        reason: AbortReason,
    },
    /// The register of a one-branch transaction answered a one-phase Prepare or a Settle.
    RegisterAnswered {
        /// The transaction.
        id: TransactionId,
        /// The branch, as its participant names it. Any instance of its resource may report this.
        branch: Branch,
        /// The answer.
        answer: RegisterAnswer,
    },
    /// A branch has ended.
    BranchFinished {
        /// The transaction.
        id: TransactionId,
        /// The branch, as its participant names it. Any instance of its resource may report this.
        branch: Branch,
        /// How it ended.
        outcome: BranchOutcome,
    },
    /// A branch could not be ended yet.
    BranchFailed {
        /// The transaction.
        id: TransactionId,
        /// The branch, as its participant names it. Any instance of its resource may report this.
        branch: Branch,
        /// The error, for people.
        error: Arc<str>,
    },
    /// A Prepare was certainly *not* handed to any session.
    PrepareNotSent {
        /// The transaction.
        id: TransactionId,
        /// The branch.
        branch: BranchId,
    },
    /// A participant asks for the decision on a branch that it found prepared.
    InquiryReceived {
        /// The transaction.
        id: TransactionId,
        /// The branch.
        branch: Branch,
        /// The execution that is prepared.
        evidence: Evidence,
        /// The request to answer.
        request: RequestId,
    },
    /// The log answered a [`Propose`](super::Command::Propose).
    ProposalAnswered {
        /// The transaction.
        id: TransactionId,
        /// What was proposed.
        proposed: Decision,
        /// The answer.
        result: ProposalResult,
    },
    /// The log answered a [`LookUp`](super::Command::LookUp).
    LookedUp {
        /// The transaction.
        id: TransactionId,
        /// The request of the look-up.
        request: RequestId,
        /// The answer.
        result: LookUpResult,
        /// Its branches that are recorded as ended without the decision.
        heuristics: Vec<(BranchId, HeuristicOutcome)>,
    },
    /// An unfinished commit of an ended incarnation was read from the log, and is durable.
    CommitRecovered {
        /// The record.
        record: DecisionRecord,
    },
    /// An instance attached for a resource.
    InstanceAttached {
        /// The resource.
        resource: ResourceName,
        /// The instance.
        instance: InstanceId,
    },
    /// An instance has been disconnected for longer than the grace.
    InstanceLost {
        /// Its resource.
        resource: ResourceName,
        /// The instance.
        instance: InstanceId,
    },
    /// Whether new commits may be started: false while the log cannot be written.
    LogAvailabilityChanged {
        /// Whether it can be written.
        available: bool,
    },
    /// The incarnations that the log shows as live; any other counts as ended.
    LiveIncarnationsRead {
        /// All of them, our own included.
        live: BTreeSet<Incarnation>,
    },
    /// Our incarnation was ended by another coordinator, or its row is gone (H10).
    IncarnationEnded,
    /// We have a new incarnation.
    IncarnationStarted {
        /// The new incarnation.
        incarnation: Incarnation,
    },
    /// The log's floor was raised.
    FloorRaised {
        /// Gids up to this are forgotten.
        floor: Gid,
    },
}

//! A transaction.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use pactum_core::commit_order::CommitOrder;
use pactum_core::id::{BranchId, Gid, Incarnation};
use pactum_proto::v1;
use serde::Serialize;

use crate::branch::BranchView;
use crate::fields::{branch_id, branch_outcome, gid, millis, moment, plain, text, unknown};

/// The age at which the command and the console list a transaction in doubt as stuck. A participant's restart or a takeover
/// takes much less.
pub const STUCK_AFTER: Duration = Duration::from_secs(30);

/// A transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TransactionView {
    pub gid: String,
    pub incarnation: String,
    /// `active`, `preparing`, `deciding`, `committing`, `aborting`, `committed`, `aborted` or `undecided`.
    pub state: String,
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub age_ms: u64,
    pub decided_at: Option<Timestamp>,
    pub abort: Option<AbortView>,
    pub branches: Vec<BranchView>,
    pub waits_for: Option<String>,
    pub next_attempt_in_ms: Option<u64>,
    pub heuristic: Option<String>,
    /// Oldest first.
    pub steps: Vec<StepView>,
    /// The coordinator that works on the transaction. Null if it is the one that answers, or if there is none.
    pub driven_by: Option<String>,
    pub time_left_ms: Option<u64>,
    /// Locks that the transaction waits for, and those that others wait for.
    pub locks: Vec<LockView>,
}

/// A transaction waits for a lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LockView {
    pub resource: String,
    /// The gid of the transaction that waits.
    pub waiting: String,
    /// The gid of the transaction that holds the lock. Null if another session holds it.
    pub holder: Option<String>,
    /// The session that holds the lock, if it belongs to no transaction of Pactum.
    pub holder_session: Option<String>,
    pub known_for_ms: u64,
}

/// Why a transaction aborted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AbortView {
    /// `voted_no`, `deadline`, and so on.
    pub kind: String,
    pub message: String,
}

/// A step in the history of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StepView {
    /// The time since the transaction began or was recovered.
    pub at_ms: u64,
    pub step: String,
    /// Null if the step concerns the whole transaction.
    pub branch: Option<String>,
    pub detail: Option<String>,
}

/// What `tx show` prints: a transaction with commands that may help.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PageView {
    #[serde(flatten)]
    pub transaction: TransactionView,
    pub next: Vec<NextView>,
}

/// A command that may help.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NextView {
    pub command: String,
    pub why: String,
}

impl TransactionView {
    /// The gid, or [`Gid::NIL`] if it is invalid.
    pub fn gid(&self) -> Gid {
        self.gid.parse().unwrap_or(Gid::NIL)
    }

    /// Whether a branch may be in doubt.
    pub fn may_be_in_doubt(&self) -> bool {
        // A gateway prepares its branches before they vote.
        let may_be_prepared = |branch: &BranchView| {
            branch.vote.as_deref() == Some("commit")
                || branch.branch.parse().is_ok_and(BranchId::is_withdrawable)
        };
        match self.state.as_str() {
            "deciding" | "committing" | "aborting" | "undecided" => true,
            "active" | "preparing" => self.branches.iter().any(may_be_prepared),
            _ => false,
        }
    }

    /// The branch that an operator can unblock, with the coordinator's words on what it waits for and what that risks.
    pub fn blocked(&self) -> Option<(&BranchView, &str)> {
        let step = self.steps.last().filter(|step| step.step == CommitOrder::BLOCKED_STEP)?;
        let branch = self.branches.iter().find(|branch| Some(&branch.branch) == step.branch.as_ref())?;
        Some((branch, step.detail.as_deref()?))
    }

    /// Whether the transaction is finished.
    pub fn has_ended(&self) -> bool {
        matches!(self.state.as_str(), "committed" | "aborted")
    }
}

impl From<v1::Transaction> for TransactionView {
    fn from(from: v1::Transaction) -> Self {
        let state = v1::TransactionState::try_from(from.state);
        let gid = gid(from.id.as_ref());
        let incarnation = from.id.and_then(|id| Incarnation::from_slice(&id.incarnation).ok());
        let details = from.details.unwrap_or_default();
        Self {
            gid,
            incarnation: incarnation.unwrap_or(Incarnation::NIL).to_string(),
            state: state.map_or_else(unknown, |state| plain(state.as_str_name(), "TRANSACTION_STATE_")),
            name: details.name,
            labels: details.labels.into_iter().collect(),
            age_ms: millis(from.age).unwrap_or(0),
            decided_at: moment(from.decided_at),
            abort: from.reason.map(Into::into),
            branches: from.branches.into_iter().map(Into::into).collect(),
            waits_for: text(from.waits_for),
            next_attempt_in_ms: millis(from.next_attempt_in),
            heuristic: branch_outcome(from.heuristic),
            steps: from.steps.into_iter().map(Into::into).collect(),
            driven_by: text(from.driven_by),
            time_left_ms: millis(from.time_left),
            locks: from.locks.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<v1::LockDependency> for LockView {
    fn from(from: v1::LockDependency) -> Self {
        let name = |bytes: &[u8]| Gid::from_slice(bytes).unwrap_or(Gid::NIL).to_string();
        let (holder, holder_session) = match from.holder {
            Some(v1::lock_dependency::Holder::Transaction(gid)) => (Some(name(&gid)), None),
            Some(v1::lock_dependency::Holder::Session(session)) => (None, Some(session)),
            None => (None, None),
        };
        Self {
            resource: from.resource,
            waiting: name(&from.waiting),
            holder,
            holder_session,
            known_for_ms: millis(from.known_for).unwrap_or(0),
        }
    }
}

impl From<v1::AbortReason> for AbortView {
    fn from(from: v1::AbortReason) -> Self {
        let exact = from.exact_kind();
        let kind = if exact == v1::AbortKind::Unspecified { from.kind.try_into() } else { Ok(exact) };
        Self {
            kind: kind.map_or_else(unknown, |kind: v1::AbortKind| plain(kind.as_str_name(), "ABORT_KIND_")),
            message: from.message,
        }
    }
}

impl From<v1::TransactionStep> for StepView {
    fn from(from: v1::TransactionStep) -> Self {
        Self {
            at_ms: millis(from.at).unwrap_or(0),
            step: from.step,
            branch: (from.branch != 0).then(|| branch_id(from.branch)),
            detail: text(from.detail),
        }
    }
}

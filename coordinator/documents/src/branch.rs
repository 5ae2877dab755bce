//! A branch: its state in the coordinator and in its database.

use pactum_core::id::InstanceId;
use pactum_proto::v1;
use serde::Serialize;

use crate::fields::{branch_id, branch_outcome, millis, plain, text, unknown};

/// A branch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BranchView {
    pub branch: String,
    pub resource: String,
    pub instance: Option<String>,
    pub vote: Option<String>,
    /// The execution that voted.
    pub evidence: Option<String>,
    /// What the resource needs to trust the evidence later.
    pub evidence_anchor: Option<String>,
    /// `committed`, `aborted` or `heuristic_...`. Null until the branch has ended.
    pub outcome: Option<String>,
    pub attempts: u32,
    pub last_error: Option<String>,
    pub attached: bool,
    pub next_attempt_in_ms: Option<u64>,
    /// The answer of its participant. Null if it was not asked.
    pub report: Option<ReportView>,
}

/// A participant's answer about a branch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ReportView {
    /// If false, nothing is known. It does not mean that the branch is gone.
    pub answered: bool,
    pub problem: Option<String>,
    pub finding: Option<FindingView>,
}

/// What a participant found in its database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FindingView {
    /// `open`, `prepared`, `committed`, `aborted` or `unknown`.
    pub presence: String,
    pub evidence: Option<String>,
    pub prepared_for_ms: Option<u64>,
    pub locks: u32,
    pub blocked: Vec<BlockedView>,
    pub pinned_transactions: u64,
    pub note: Option<String>,
}

/// A session that waits for a lock of a branch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BlockedView {
    pub pid: i32,
    pub user: String,
    pub application: String,
    pub waits_ms: u64,
}

impl From<v1::BranchStatus> for BranchView {
    fn from(from: v1::BranchStatus) -> Self {
        let branch = from.branch.unwrap_or_default();
        let evidence = from.evidence.unwrap_or_default();
        Self {
            branch: branch_id(branch.id),
            resource: branch.resource,
            instance: InstanceId::from_slice(&branch.instance).ok().map(|instance| instance.to_string()),
            vote: text(from.vote),
            evidence: text(evidence.execution),
            evidence_anchor: text(evidence.anchor),
            outcome: branch_outcome(from.outcome),
            attempts: from.attempts,
            last_error: text(from.last_error),
            attached: from.attached,
            next_attempt_in_ms: millis(from.next_attempt_in),
            report: from.report.map(Into::into),
        }
    }
}

impl From<v1::BranchReport> for ReportView {
    fn from(from: v1::BranchReport) -> Self {
        Self { answered: from.answered, problem: text(from.problem), finding: from.finding.map(Into::into) }
    }
}

impl From<v1::BranchFinding> for FindingView {
    fn from(from: v1::BranchFinding) -> Self {
        let presence = v1::BranchPresence::try_from(from.presence);
        Self {
            presence: presence.map_or_else(unknown, |found| plain(found.as_str_name(), "BRANCH_PRESENCE_")),
            evidence: from.evidence.and_then(|evidence| text(evidence.execution)),
            prepared_for_ms: millis(from.prepared_for),
            locks: from.locks,
            blocked: from.blocked.into_iter().map(Into::into).collect(),
            pinned_transactions: from.pinned_transactions,
            note: text(from.note),
        }
    }
}

impl From<v1::BlockedSession> for BlockedView {
    fn from(from: v1::BlockedSession) -> Self {
        Self {
            pid: from.pid,
            user: from.user,
            application: from.application,
            waits_ms: millis(from.waits).unwrap_or(0),
        }
    }
}

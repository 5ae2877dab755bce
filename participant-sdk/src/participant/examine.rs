//! What a resource reports to an operator: the state of a branch, and the sessions that it blocks.
//!
//! The answers are displayed, and a program that catches up takes a prepared branch for invisible. Pactum never concludes an
//! outcome from them (laws 1 and 8). *Unknown* is a
//! valid answer, and does not mean that the branch is gone (law 5).

use std::time::Duration;

use pactum_core::id::{Cluster, PreparedName};
use pactum_core::vote::Evidence;

/// The most blocked sessions in one finding.
pub const BLOCKED_SESSIONS_MAX: usize = 16;

/// An operator's question about a branch.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BranchQuestion {
    /// The branch's name, also inside the database.
    pub name: PreparedName,
    /// Whether the branch was enlisted with a marker. Its resource may then hold the transaction's outcome.
    pub marker: bool,
    /// The execution that voted. `None` if it is not known.
    pub evidence: Option<Evidence>,
}

impl BranchQuestion {
    /// Asks about the branch of this name, without a marker.
    pub fn new(name: PreparedName, evidence: Option<Evidence>) -> Self {
        Self { name, marker: false, evidence }
    }

    /// Sets whether the branch has a marker.
    #[must_use]
    pub fn with_marker(self, marker: bool) -> Self {
        Self { marker, ..self }
    }
}

/// The state of a branch at its resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BranchPresence {
    /// The local work is open and not prepared.
    Open,
    /// Prepared.
    Prepared,
    /// The branch has ended, and there is evidence that it was committed.
    Committed,
    /// The branch has ended without effect, or was never prepared. There is evidence for that.
    Aborted,
    /// The state cannot be found out.
    Unknown,
}

/// What a resource knows about one branch.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BranchFinding {
    /// The branch's name.
    pub name: PreparedName,
    /// The branch's state.
    pub presence: BranchPresence,
    /// The execution that is prepared. It may be another one than was asked about. `None` if none is
    /// prepared.
    pub evidence: Option<Evidence>,
    /// How long ago it was prepared, by the resource's clock. `None` if that is not known.
    pub prepared_for: Option<Duration>,
    /// The number of locks that the branch holds, as far as the resource lists them.
    pub locks: u32,
    /// Sessions that wait for the branch's locks, longest wait first. The first [`BLOCKED_SESSIONS_MAX`] are
    /// sent.
    pub blocked: Vec<BlockedSession>,
    /// The branch's age in transactions. VACUUM cannot remove rows that were deleted since.
    pub pinned_transactions: u64,
    /// A note for operators. The first 512 bytes are sent.
    pub note: String,
}

impl BranchFinding {
    /// Makes a finding without details.
    pub fn new(name: PreparedName, presence: BranchPresence) -> Self {
        Self {
            name,
            presence,
            evidence: None,
            prepared_for: None,
            locks: 0,
            blocked: Vec::new(),
            pinned_transactions: 0,
            note: String::new(),
        }
    }

    /// Makes a finding for a prepared branch.
    pub fn prepared(name: PreparedName, evidence: Evidence) -> Self {
        Self { evidence: Some(evidence), ..Self::new(name, BranchPresence::Prepared) }
    }

    /// Adds a note for operators.
    #[must_use]
    pub fn with_note(mut self, note: impl AsRef<str>) -> Self {
        if !self.note.is_empty() {
            self.note.push_str("; ");
        }
        self.note.push_str(note.as_ref());
        self
    }
}

/// A session that waits for a branch's lock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BlockedSession {
    /// Its process id in the database.
    pub pid: i32,
    /// The database user. Empty if the resource may not see it.
    pub user: String,
    /// The session's application name. Empty if the resource may not see it.
    pub application: String,
    /// How long it has been waiting.
    pub waits: Duration,
}

impl BlockedSession {
    /// A session with this process id that has waited for this long.
    pub fn new(pid: i32, user: impl Into<String>, application: impl Into<String>, waits: Duration) -> Self {
        Self { pid, user: user.into(), application: application.into(), waits }
    }
}

/// The prepared branches of one cluster at a resource, or the oldest of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PreparedFindings {
    /// One finding for each branch, oldest first.
    pub findings: Vec<BranchFinding>,
    /// Whether there are more than were requested.
    pub more: bool,
    /// Other clusters with prepared branches in the same database, oldest first. The first
    /// [`OTHER_CLUSTERS_MAX`] are sent.
    pub others: Vec<OtherCluster>,
    /// What else operators should know of the database.
    pub(crate) problems: Vec<pactum_proto::v1::Waiting>,
}

/// The most other clusters in one answer.
pub const OTHER_CLUSTERS_MAX: usize = 16;

/// Prepared branches of another cluster in the same database. That cluster may be in use, or its decision log
/// may be gone.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OtherCluster {
    /// The cluster.
    pub cluster: Cluster,
    /// The number of its prepared branches.
    pub count: u64,
    /// How long ago the oldest was prepared.
    pub oldest: Duration,
}

impl OtherCluster {
    /// A cluster with this many prepared branches, the oldest of this age.
    pub fn new(cluster: Cluster, count: u64, oldest: Duration) -> Self {
        Self { cluster, count, oldest }
    }
}

impl PreparedFindings {
    /// The first `limit` of these.
    pub fn first(limit: usize, findings: impl IntoIterator<Item = BranchFinding>) -> Self {
        let mut all = findings.into_iter();
        let findings = all.by_ref().take(limit).collect();
        Self { findings, more: all.next().is_some(), ..Self::default() }
    }
}

//! Reports a participant's steps to an observer, so that a test can stop or kill the process between them.
//!
//! Tests and `demo --crash` pass an [`Observer`]. It is a value and not a cargo feature, because cargo would
//! also enable the feature in shipped binaries of the same workspace. The task that did the step calls the
//! observer before it goes on.

use std::fmt;
use std::sync::Arc;

use pactum_core::id::{BranchId, Gid, ResourceName};
use pactum_core::outcome::Decision;

/// A step that a participant has just done.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Step {
    /// The local work is done. The branch cannot be prepared yet.
    WorkDone {
        /// The transaction.
        gid: Gid,
        /// The branch.
        branch: BranchId,
    },
    /// Prepare arrived. No hook has run yet.
    PrepareReceived {
        /// The transaction.
        gid: Gid,
        /// The branch.
        branch: BranchId,
    },
    /// The branch is durably prepared. The vote has not been sent.
    Prepared {
        /// The transaction.
        gid: Gid,
        /// The branch.
        branch: BranchId,
    },
    /// The vote, or the register's answer, was given to the transport. It may not have left the machine yet.
    VoteSent {
        /// The transaction.
        gid: Gid,
        /// The branch.
        branch: BranchId,
    },
    /// Commit or Abort arrived. No hook has run yet.
    DecisionReceived {
        /// The transaction.
        gid: Gid,
        /// The branch.
        branch: BranchId,
        /// Commit or abort.
        decision: Decision,
    },
    /// A commit or abort hook ended the branch. This has not been reported to the coordinator yet.
    BranchEnded {
        /// The transaction.
        gid: Gid,
        /// The branch.
        branch: BranchId,
    },
    /// The acknowledgement was given to the transport.
    AckSent {
        /// The transaction.
        gid: Gid,
        /// The branch.
        branch: BranchId,
    },
    /// An inquiry was given to the transport.
    InquirySent {
        /// The transaction.
        gid: Gid,
        /// The branch.
        branch: BranchId,
    },
    /// A resource listed its prepared branches.
    RecoveryScanned {
        /// The resource.
        resource: ResourceName,
        /// How many branches of this cluster are prepared there.
        found: usize,
    },
}

impl Step {
    /// The step's stable name, in kebab case.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::WorkDone { .. } => "work-done",
            Self::PrepareReceived { .. } => "prepare-received",
            Self::Prepared { .. } => "prepared",
            Self::VoteSent { .. } => "vote-sent",
            Self::DecisionReceived { .. } => "decision-received",
            Self::BranchEnded { .. } => "branch-ended",
            Self::AckSent { .. } => "ack-sent",
            Self::InquirySent { .. } => "inquiry-sent",
            Self::RecoveryScanned { .. } => "recovery-scanned",
        }
    }

    /// The step's transaction. `None` if the step belongs to none.
    pub const fn gid(&self) -> Option<Gid> {
        match self {
            Self::WorkDone { gid, .. }
            | Self::PrepareReceived { gid, .. }
            | Self::Prepared { gid, .. }
            | Self::VoteSent { gid, .. }
            | Self::DecisionReceived { gid, .. }
            | Self::BranchEnded { gid, .. }
            | Self::AckSent { gid, .. }
            | Self::InquirySent { gid, .. } => Some(*gid),
            Self::RecoveryScanned { .. } => None,
        }
    }
}

/// The function that an observer calls.
type Watch = dyn Fn(&Step) + Send + Sync;

/// Gets every [`Step`]. The default does nothing.
#[derive(Clone, Default)]
pub struct Observer {
    watch: Option<Arc<Watch>>,
}

impl Observer {
    /// Calls `watch` at every step, from several tasks at once. It should return quickly, since the participant
    /// waits for it. If it panics, the participant [fails](crate::participant::lifecycle::Participant::failure).
    pub fn new(watch: impl Fn(&Step) + Send + Sync + 'static) -> Self {
        Self { watch: Some(Arc::new(watch)) }
    }

    /// Whether steps are observed. If not, the caller need not build them.
    pub(crate) fn looks(&self) -> bool {
        self.watch.is_some()
    }

    /// Reports a step.
    pub(crate) fn see(&self, step: &Step) {
        if let Some(watch) = &self.watch {
            watch(step);
        }
    }
}

impl fmt::Debug for Observer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.looks() { "Observer(set)" } else { "Observer(none)" })
    }
}

//! Reports the steps of the protocol that a crash could split to an observer.
//!
//! A test, or `demo --crash`, passes an [`Observer`] that stops or kills the process at a step. It is a value, not a
//! cargo feature: cargo unifies features in a workspace build, so a released program could contain the switch. The
//! default does nothing.
//!
//! The task that performs a step calls the observer synchronously, before it does anything else.

use std::fmt;
use std::sync::Arc;

use pactum_core::coordinator::Event;
use pactum_core::id::{BranchId, Gid, Incarnation};
use pactum_core::outcome::{Decision, ProposalResult};

/// A step that has just been done.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Step {
    /// This coordinator has an incarnation in the log.
    IncarnationStarted {
        /// Its id.
        incarnation: Incarnation,
    },
    /// All unfinished commits of an ended incarnation were read, and are being finished.
    RecoveryScanned {
        /// The ended incarnation.
        incarnation: Incarnation,
        /// How many unfinished commits it had left.
        commits: usize,
    },
    /// Prepare was put into a session's send queue.
    PrepareSent {
        /// The transaction.
        gid: Gid,
        /// The branch.
        branch: BranchId,
    },
    /// A vote was received. The core has not processed it yet.
    VoteReceived {
        /// The transaction.
        gid: Gid,
        /// The branch.
        branch: BranchId,
    },
    /// A decision is about to be passed to the log writer.
    DecisionHandedOver {
        /// The transaction.
        gid: Gid,
        /// The proposed decision.
        decision: Decision,
    },
    /// The log acknowledged our record. No participant or application has been told.
    DecisionDurable {
        /// The transaction.
        gid: Gid,
        /// What was decided.
        decision: Decision,
    },
    /// A request was answered.
    ClientAnswered {
        /// The transaction.
        gid: Gid,
    },
    /// Commit or Abort was put into a session's send queue.
    DecisionSent {
        /// The transaction.
        gid: Gid,
        /// The branch.
        branch: BranchId,
        /// Which of the two.
        decision: Decision,
    },
    /// A branch's end was acknowledged. The core has not processed it yet.
    BranchFinished {
        /// The transaction.
        gid: Gid,
        /// The branch.
        branch: BranchId,
    },
    /// Every branch has finished, and the end record was passed on. It is written lazily.
    EndRecorded {
        /// The transaction.
        gid: Gid,
    },
}

impl Step {
    /// The step that an event reports, if any. The core has not processed the event yet.
    pub(crate) fn told_by(event: &Event) -> Option<Self> {
        if let Event::ProposalAnswered { id, proposed, result: ProposalResult::Won } = event {
            Some(Self::DecisionDurable { gid: id.gid, decision: *proposed })
        } else if let Event::VoteReceived { id, branch, .. } = event {
            Some(Self::VoteReceived { gid: id.gid, branch: branch.id })
        } else if let Event::BranchFinished { id, branch, .. } = event {
            Some(Self::BranchFinished { gid: id.gid, branch: branch.id })
        } else {
            None
        }
    }

    /// The step's name in kebab case. It never changes.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::IncarnationStarted { .. } => "incarnation-started",
            Self::RecoveryScanned { .. } => "recovery-scanned",
            Self::PrepareSent { .. } => "prepare-sent",
            Self::VoteReceived { .. } => "vote-received",
            Self::DecisionHandedOver { .. } => "decision-handed-over",
            Self::DecisionDurable { .. } => "decision-durable",
            Self::ClientAnswered { .. } => "client-answered",
            Self::DecisionSent { .. } => "decision-sent",
            Self::BranchFinished { .. } => "branch-finished",
            Self::EndRecorded { .. } => "end-recorded",
        }
    }

    /// The step's transaction, if it has one.
    pub const fn gid(&self) -> Option<Gid> {
        match self {
            Self::IncarnationStarted { .. } | Self::RecoveryScanned { .. } => None,
            Self::PrepareSent { gid, .. }
            | Self::VoteReceived { gid, .. }
            | Self::DecisionHandedOver { gid, .. }
            | Self::DecisionDurable { gid, .. }
            | Self::ClientAnswered { gid }
            | Self::DecisionSent { gid, .. }
            | Self::BranchFinished { gid, .. }
            | Self::EndRecorded { gid } => Some(*gid),
        }
    }
}

/// Called at each [`Step`]; the default does nothing.
#[derive(Clone, Default)]
pub struct Observer(Option<See>);

type See = Arc<dyn Fn(&Step) + Send + Sync>;

impl Observer {
    /// An observer that calls `see` at each step. `see` must not block: it runs on the task that serves a share of all
    /// transactions.
    pub fn new(see: impl Fn(&Step) + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(see)))
    }

    pub(crate) fn report(&self, step: Step) {
        if let Some(see) = &self.0 {
            see(&step);
        }
    }
}

impl fmt::Debug for Observer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "Observer(..)" } else { "Observer(none)" })
    }
}

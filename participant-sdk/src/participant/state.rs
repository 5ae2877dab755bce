//! The participant's connections to coordinators: their parts, and the state that these share.
//!
//! ```text
//!  driver (owns the core) ──outbox──▶ stream ──AttachRequest: everything that waits──▶ coordinator
//!     ▲  ▲                              │  ◀── AttachResponse: batches ──
//!     │  └────────── inputs ────────────┘  each attachment attaches again, each stream a new session
//!     └── hooks, scans, enlistments
//! ```
//!
//! One attachment for each address (`streams/attachment.rs`) keeps one stream open (`streams/stream.rs`). The driver gets the
//! messages of all streams.
//!
//! A participant knows no database. It calls a resource through the trait in `resource.rs`, and the resource adds its branches
//! through the `Enlister` in `enlister.rs`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;

use pactum_core::deadlock::LockWait;
use pactum_core::id::{Branch, BranchId, Cluster, InstanceId, ResourceName, TransactionId};
use pactum_core::outcome::HeuristicOutcome;
use pactum_core::participant::{BranchKey, Event, SessionId};
use pactum_proto::v1;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(crate) use super::calls::CallContexts;
use super::enlists::Reply;
pub(crate) use super::health::checks::check;
use super::health::{availability, reports};
use super::lock_waits::reported::Reported;
use super::resource::Registration;
use super::shutdown::{Leaving, Origin};
use super::streams::batch::Outgoing;
use super::streams::status::{Quarantined, SessionStatus};
use super::streams::wire::{Incoming, Welcome};
use crate::observe::Observer;
use crate::transport::members::Member;

/// What the driver receives.
#[derive(Debug)]
pub(crate) enum Input {
    /// A coordinator that no other one names has ended.
    OwnerGone(pactum_core::id::Incarnation),
    /// A stream was opened.
    Attached {
        session: SessionId,
        /// The number of the address that it leads to.
        place: usize,
        welcome: Welcome,
        outbox: mpsc::Sender<Outgoing>,
    },
    /// Messages arrived on a stream.
    Came { session: SessionId, messages: Vec<Incoming> },
    /// A stream has ended, and nothing more will arrive on it.
    Detached { session: SessionId },
    /// Hooks ended.
    HooksEnded(Vec<Event>),
    /// A scan found branches.
    Found(Vec<Event>),
    /// A scan has ended, and these are all the branches that it found.
    Listed { resource: ResourceName, keys: BTreeSet<BranchKey> },
    /// A resource has lost a branch whose commit was acknowledged.
    Lost { id: TransactionId, branch: Branch, outcome: HeuristicOutcome },
    /// The branches that wait for locks at a resource now.
    LockWaits { resource: ResourceName, waits: Vec<LockWait> },
    /// The answer to an operator's question.
    Answered { to: SessionId, message: v1::ParticipantMessage },
    /// A request to enlist local work.
    Enlist {
        id: TransactionId,
        resource: ResourceName,
        branch: BranchId,
        deadline: Instant,
        origin: Origin,
        reply: Reply,
    },
    /// A branch of this process's own transaction, which does its work at its vote. The coordinator learns of it by the
    /// commit.
    Declare { id: TransactionId, branch: Branch, deadline: Instant, origin: Origin },
    /// Take no new work, and let the branches of this process come to their end.
    Leave(Leaving),
    /// Take no new work, end open branches, and report when no hook is running.
    Stop { idle: oneshot::Sender<()> },
}

/// How many committed transactions to remember. A log that goes back in time loses its newest entries, so one
/// would do. More are needed because decisions may arrive out of order.
const COMMITTED_MAX: usize = 32;

/// State that all parts of one participant share.
#[derive(Debug)]
pub(crate) struct ParticipantState {
    pub(crate) instance: InstanceId,
    pub(crate) inputs: mpsc::Sender<Input>,
    /// The cluster's name. `None` until a coordinator is attached. It never changes afterwards.
    pub(crate) cluster: watch::Sender<Option<Cluster>>,
    /// Incremented for each new stream, and for other reasons to scan at once.
    pub(crate) attached: watch::Sender<u64>,
    /// An enlistment waits for a coordinator that is not attached, so attachments should try again now.
    pub(crate) owner_wanted: tokio::sync::Notify,
    pub(crate) violations: AtomicU64,
    pub(crate) registrations: Mutex<BTreeMap<ResourceName, Registration>>,
    /// Branches whose decision cannot be known.
    pub(crate) quarantined: Mutex<BTreeMap<BranchKey, Quarantined>>,
    /// The state of each coordinator's connection, by its place.
    pub(crate) sessions: watch::Sender<BTreeMap<usize, SessionStatus>>,
    /// The coordinators that each attached coordinator names.
    pub(crate) told: watch::Sender<BTreeMap<usize, Vec<Member>>>,
    /// Whether the participant takes no new branches.
    pub(crate) draining: watch::Sender<bool>,
    pub(crate) last_session: AtomicU64,
    /// The transactions that committed last, newest at the end. From these a coordinator notices that its log went
    /// back in time.
    pub(crate) committed: Mutex<VecDeque<TransactionId>>,
    /// Those of the coordinator in this process, if there is one.
    pub(crate) last_branches: Option<pactum_guards::last_branch::LastBranches>,
    pub(crate) calls: CallContexts,
    pub(crate) reported: Reported,
    pub(crate) availabilities: availability::Availabilities,
    pub(crate) connections: reports::ReportConnections,
    pub(crate) observer: Observer,
    /// Why the participant has [failed](tasks).
    pub(crate) failure: OnceLock<String>,
    /// Cancelled when all tasks should end.
    pub(crate) stop: CancellationToken,
}

/// The observer holds a function of the program and would otherwise take this property from
/// [`Participant`](crate::Participant). A panic leaves the rest usable: it is behind locks and channels.
impl std::panic::RefUnwindSafe for ParticipantState {}

impl ParticipantState {
    pub(crate) fn cluster(&self) -> Option<Cluster> {
        self.cluster.borrow().clone()
    }

    pub(crate) fn set_draining(&self, draining: bool) {
        self.draining.send_if_modified(|now| std::mem::replace(now, draining) != draining);
    }

    pub(crate) fn is_draining(&self) -> bool {
        *self.draining.borrow()
    }

    /// Whether the resource's last check has found a marker table. `None` if the resource is not registered.
    pub(crate) fn has_marker(&self, resource: &ResourceName) -> Option<bool> {
        self.lock_registrations().get(resource).map(|registration| registration.marker)
    }

    pub(crate) fn lock_registrations(&self) -> MutexGuard<'_, BTreeMap<ResourceName, Registration>> {
        self.registrations.lock()
    }

    /// Notes a transaction for which Commit arrived, so that the log contains its decision.
    pub(crate) fn note_committed(&self, id: TransactionId) {
        let mut committed = self.lock_committed();
        // A repeated decision is not a newer one.
        if committed.contains(&id) {
            return;
        }
        if committed.len() >= COMMITTED_MAX {
            committed.pop_front();
        }
        committed.push_back(id);
    }

    pub(crate) fn lock_committed(&self) -> MutexGuard<'_, VecDeque<TransactionId>> {
        self.committed.lock()
    }

    pub(crate) fn lock_quarantined(&self) -> MutexGuard<'_, BTreeMap<BranchKey, Quarantined>> {
        self.quarantined.lock()
    }
}

//! A whole cluster in one value: the real cores of both roles, and models of the log, of the
//! participants' databases and of the network.
//!
//! `exhaustive` tries every interleaving of small worlds, and `simulation` long random runs of larger
//! ones. Both use these steps and check the same invariants (`invariants.rs`).
//!
//! What can go wrong in a world:
//! * A message may be lost, delayed, repeated and reordered. A crash loses all messages of the
//!   process's streams.
//! * The answer to a log write may be lost. The write may be carried out at once, later or never, also
//!   after its coordinator has died.
//! * A database may execute a statement after the process that sent it has died (D1).
//! * Rarer events are in `rare_events.rs`.

#![allow(clippy::unwrap_used, reason = "a fault of the model stops the checker")]
#![allow(dead_code, unreachable_pub, reason = "each checker uses its part of the world")]

pub mod coordinators;
pub mod database;
pub mod early;
pub mod encounters;
pub mod invariants;
pub mod last_branch;
pub mod log;
pub mod message;
mod nesting;
pub mod network;
mod order;
mod part;
pub mod participants;
pub mod rare_events;
pub mod scope;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pactum_core_checked::commit_order::CommitOrder;
use pactum_core_checked::coordinator::RequestId;
use pactum_core_checked::id::{Branch, BranchId, Gid, Incarnation, InstanceId, ResourceName, TransactionId};
use pactum_core_checked::outcome::HeuristicOutcome;
use pactum_core_checked::participant::{self, BranchKey};
use pactum_core_checked::time::Timestamp;
use pactum_core_checked::vote::{AbortKind, AbortReason};
use uuid::Uuid;

pub use coordinators::CoordinatorNode;
pub use database::{DatabaseMutant, Held};
pub use early::{Early, EarlyMutant};
pub use encounters::Encounters;
pub use last_branch::LastBranchMutant;
pub use log::{Log, LogMutant, Write};
pub use message::{Message, Request, ToCoordinator, ToParticipant};
use network::Pending;
use part::Part;
pub use participants::ParticipantNode;
pub use scope::{Scope, Shared};

/// The timeout of every transaction.
pub const TIMEOUT: Duration = Duration::from_secs(10);

pub fn incarnation(n: usize) -> Incarnation {
    Incarnation::from_uuid(Uuid::from_u128(1000 + n as u128))
}

pub fn gid(n: usize) -> Gid {
    Gid::from_uuid(Uuid::from_u128(1 + n as u128))
}

/// An outcome that was reported to an application.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Reported {
    Committed,
    /// Committed without a write. A later answer may be *aborted*, but no data differ (H9).
    ReadOnly,
    Aborted,
}

/// One transaction of the workload.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Transaction {
    pub id: TransactionId,
    pub branches: BTreeSet<Branch>,
    pub reported: BTreeSet<Reported>,
    /// The answers to outcome queries and operators.
    pub reported_to_others: BTreeSet<Reported>,
    /// The heuristic outcome that was last reported with the decision.
    pub heuristic: Option<HeuristicOutcome>,
}

impl Transaction {
    /// Whether this was reported to anyone.
    pub fn was_reported(&self, what: Reported) -> bool {
        self.reported.contains(&what) || self.reported_to_others.contains(&what)
    }
}

/// The whole cluster.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct World {
    pub scope: Shared,
    pub coordinators: Vec<CoordinatorNode>,
    pub runs: usize,
    pub log: Part<Log>,
    pub participants: Vec<ParticipantNode>,
    pub network: BTreeMap<Message, u8>,
    pub transactions: Part<Vec<Transaction>>,
    /// The first broken invariant that a step has noticed, in words.
    pub broken: Option<String>,
    /// Requests that are not answered yet, by the coordinator's place and their id.
    pending: BTreeMap<(usize, RequestId), Pending>,
    /// The branches of ordered resources that have voted yes or read-only.
    consented: BTreeSet<(TransactionId, BranchId)>,
    /// The transactions that have given up their commit order.
    pub overtaken: BTreeSet<TransactionId>,
    /// The transactions for which an operator has asked for that.
    unblocked: BTreeSet<TransactionId>,
    /// Which message arrived in which state, if that is counted.
    pub encounters: Encounters,
}

impl World {
    /// All processes run, and no transaction has begun.
    pub fn new(scope: Scope) -> Self {
        let scope = Shared::new(scope);
        let mut world = Self {
            coordinators: Vec::new(),
            runs: 0,
            log: Part::new(Log::new(&scope)),
            participants: Vec::new(),
            network: BTreeMap::new(),
            transactions: Part::new(Vec::new()),
            broken: None,
            pending: BTreeMap::new(),
            consented: BTreeSet::new(),
            overtaken: BTreeSet::new(),
            unblocked: BTreeSet::new(),
            encounters: Encounters::default(),
            scope: scope.clone(),
        };
        for _ in 0..scope.coordinators {
            world.coordinators.push(CoordinatorNode { core: None, run: 0, paused: false });
        }
        for place in 0..scope.coordinators {
            world.start_coordinator(place, Timestamp::ORIGIN);
        }
        for place in 0..scope.participants {
            world.participants.push(ParticipantNode::new(place, &scope));
        }
        world
    }

    /// Begins the scope's next transaction at the coordinator in place `owner`, does its local work, and
    /// asks to commit.
    pub fn begin(&mut self, owner: usize, now: Timestamp) {
        let number = self.transactions.len();
        let run = self.coordinators[owner].run;
        let id = TransactionId { incarnation: incarnation(run), gid: gid(number) };
        let mut branches = BTreeSet::new();
        let mut enlisting = self.scope.transactions[number % self.scope.transactions.len()].clone();
        enlisting.sort_by_key(|place| self.scope.has_late_root && *place == 0);
        for place in enlisting {
            let branch = self.declared(self.participants[place].branch(number, self.scope.marker));
            if self.scope.one_shot {
                branches.insert(branch);
                continue;
            }
            let home = self.scope.home(place);
            let (database, key) =
                (&mut self.participants[home].database, BranchKey { id, branch: branch.id });
            database.begin(key);
            if self.scope.gateways.contains(&place) {
                database.early.insert(key, Early::Working);
            }
            let deadline = now + TIMEOUT;
            let enlisted = participant::Event::Enlisted { branch: branch.clone(), id, deadline };
            self.tell_participant(place, enlisted, now);
            // A real branch begins only when the one before it has enlisted, and this network would reorder them.
            let body = ToCoordinator::Enlist { id, branch: branch.clone() };
            let enlist = Message::ToCoordinator { to: run, from: place, body };
            if self.scope.oldest_first == Some(home) || self.scope.has_late_root {
                self.send(enlist.clone());
                self.deliver(&enlist, false, now);
                // Such a resource gives its work up unless the coordinator has answered, which a paused one does not.
                if !self.coordinators[owner].core.as_ref().is_some_and(|core| core.is_open(id.gid)) {
                    self.tell_participant(place, participant::Event::EnlistRefused { key }, now);
                }
            } else if self.scope.talkative && self.scope.commit_order == CommitOrder::None {
                self.send(enlist);
            }
            branches.insert(branch);
        }
        self.transactions.push(Transaction {
            id,
            branches,
            reported: BTreeSet::new(),
            reported_to_others: BTreeSet::new(),
            heuristic: None,
        });
        self.begin_unnamed(number, run, now);
        self.send(Message::Commit { to: owner, transaction: number });
    }

    /// The place of the run that owns the transaction, if it is up.
    pub fn owner(&self, transaction: usize) -> Option<usize> {
        let incarnation_of = self.transactions[transaction].id.incarnation;
        self.coordinators
            .iter()
            .position(|node| node.core.is_some() && incarnation(node.run) == incarnation_of)
    }

    pub fn break_promise(&mut self, what: String) {
        self.broken.get_or_insert(what);
    }

    /// Whether the log has, or ever had, a commit of the transaction.
    pub fn logged_commit(&self, transaction: usize) -> bool {
        self.log.committed.contains(&self.transactions[transaction].id)
    }
}

pub fn reason(kind: AbortKind) -> AbortReason {
    AbortReason::new(kind, "because")
}

pub fn resource(place: usize) -> ResourceName {
    ResourceName::new(&format!("bank-{place}")).unwrap()
}

pub fn instance(place: usize, life: usize) -> InstanceId {
    InstanceId::from_uuid(Uuid::from_u128(1 + (place * 1000 + life) as u128))
}

pub fn branch_id(transaction: usize, place: usize) -> BranchId {
    BranchId::new((transaction * 100 + place) as u64)
}

/// The participant of a branch.
pub fn place_of(branch: BranchId) -> usize {
    usize::try_from(branch.number() & 0xffff_ffff).unwrap() % 100
}

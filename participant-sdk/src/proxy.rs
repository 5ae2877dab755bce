//! What all kinds of database have in common if their branches run on sessions of another program, such as the client of a
//! gateway. None of it is part of the SDK's interface.
//!
//! Such a session goes on after its COMMIT, so its branch cannot wait for Prepare. It is prepared at that COMMIT, and is
//! *open, yet prepared* (`docs/evidence/failures.md`, C12). That is no vote: `sql/early_votes.rs` keeps the result until a hook takes it.
//!
//! ```text
//!  join ─▶ open ── prepare ─▶ prepared ── the prepare hook ─▶ yes
//!           │                    └─────── the abort hook ───▶ rolled back by its name
//!           └─ any hook ─▶ `aborted` returns: the lender rolls back
//! ```

#[cfg(feature = "mysql")]
pub(crate) mod mysql;
pub(super) mod postgres;
mod tenants;

use std::fmt;
use std::future::Future;
use std::sync::Arc;

use futures::future::BoxFuture;
use pactum_core::id::{Branch, BranchId, PreparedName};
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_proto::v1::FailureKind;
use pactum_timers::sdk::JOIN_WAIT;
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;

use crate::context::Context;
use crate::participant::enlister::{EnlistError, Enlister};
use crate::participant::erased::DynResource;
use crate::participant::resource::{BranchContext, Prepared};
use crate::sql::ages::Age;
use crate::sql::backlog::{AsListing, Listing};
use crate::sql::database::SqlDatabase;
use crate::sql::delegate::delegate_hooks;
use crate::sql::early_votes::{EarlyVotes, Slot, Vote};
use crate::sql::errors::BranchError;

pub(crate) const SECOND_BRANCH: &str = "the transaction has another branch in this database";

/// A session could not join a transaction.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JoinError {
    /// The session leads to another server than the resource's own connections. Close it.
    #[error("{0}")]
    Elsewhere(String),
    /// The resource could not end a branch of this login. The text names the cure.
    #[error("{0}")]
    OtherLogin(String),
    /// The branch must be its transaction's only one in this database, and there is another.
    #[error("{SECOND_BRANCH}")]
    SecondBranch,
    /// The database or the coordinator has refused, or did not answer.
    #[error(transparent)]
    Branch(#[from] BranchError),
    /// The session has begun an ordinary transaction, which MySQL cannot turn into a branch.
    #[error("the session has begun an ordinary transaction")]
    HasBegun,
}

/// What the lender knows of a session that joins.
#[derive(Clone, Copy, Debug, Default)]
pub struct Joining {
    /// Whether its transaction has run statements already.
    pub has_worked: bool,
    /// Whether it is a root whose context other branches may have joined before.
    pub is_late_root: bool,
    /// Whether the join should tell if any branch is prepared in the database. If none is, the program has caught up.
    pub looks_for_prepared: bool,
}

/// A database that takes lent sessions.
pub(crate) trait ProxyTarget: Listing + DynResource {
    fn early(&self) -> &EarlyVotes;
}

/// Such a database of any kind, as a resource. Cheap to clone.
#[derive(Clone)]
pub struct AnyProxied(pub(crate) Arc<dyn ProxyTarget>);

impl AnyProxied {
    /// Whether a branch has neither voted nor aborted. It would abort if its participant stopped.
    pub fn has_open_branches(&self) -> bool {
        !self.0.early().is_empty()
    }

    /// A client's work or login has failed. Operators are told if that goes on, and nothing commits.
    pub fn note_failure(&self, kind: FailureKind, reason: &AbortReason) {
        self.0.reachability().failures.add(kind, reason);
    }

    /// Starts its probes, unless they run already.
    pub fn start_probes(&self) {
        self.0.reachability().health_probes.start();
    }

    /// Why the probes have found it unable to take part.
    pub fn unfit(&self) -> Option<String> {
        self.0.reachability().health_probes.problem()
    }

    /// Fails if the database is known to be down.
    pub fn check_available(&self) -> BoxFuture<'static, Result<(), Arc<str>>> {
        let availability = self.0.reachability();
        Box::pin(async move { availability.check().await.map_err(|outage| outage.to_string().into()) })
    }

    /// Returns the database's outage, once there is one.
    pub fn outage(&self) -> BoxFuture<'static, Arc<str>> {
        let availability = self.0.reachability();
        Box::pin(async move { availability.outage().await.to_string().into() })
    }

    pub(crate) fn hooks(&self) -> &dyn DynResource {
        &*self.0
    }
}

impl AsListing for AnyProxied {
    fn listing(&self) -> &dyn Listing {
        &*self.0
    }
}

impl fmt::Debug for AnyProxied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AnyLent").field(self.0.resource()).finish()
    }
}

/// A new branch that has its name, and that the coordinator does not know yet.
pub(crate) struct Named {
    pub(crate) branch: BranchContext,
    enlister: Enlister,
}

impl Named {
    pub(crate) async fn new(
        database: &impl SqlDatabase,
        context: &Context,
        is_late_root: bool,
    ) -> Result<Self, BranchError> {
        let enlister = database.enlister().ok_or(BranchError::NotStarted)?;
        let Ok(cluster) = timeout(JOIN_WAIT.get(), enlister.wait_for_cluster()).await else {
            return Err(BranchError::NotEnlisted(EnlistError::NotAttached));
        };
        if context.time_left().is_zero() {
            return Err(BranchError::DeadlinePassed);
        }
        let branch = if is_late_root { BranchId::LATE_ROOT } else { BranchId::withdrawable(rand::random()) };
        let name = PreparedName { cluster, id: context.id(), branch };
        Ok(Self { branch: BranchContext { name, deadline: context.deadline() }, enlister })
    }

    /// `age` is the branch's entry among those that have a session.
    pub(crate) async fn enlist(
        self,
        database: AnyProxied,
        age: Age,
        context: &Context,
    ) -> Result<Enlistment, BranchError> {
        let Self { branch, enlister } = self;
        // Before the coordinator knows the branch, since a hook may come at once.
        let mut slot = database.0.early().open(branch.name.clone());
        let adding = enlister.add(context, database.0.resource(), branch.name.branch);
        let added = timeout(JOIN_WAIT.get(), adding).await.unwrap_or(Err(EnlistError::Unanswered));
        let enlisted = added.map_err(BranchError::NotEnlisted)?;
        slot.keep();
        Ok(Enlistment { branch, slot, enlisted, database, enlister, _age: age })
    }
}

/// The place of a lent session in its transaction. If it is dropped, the branch votes no.
#[must_use = "a branch that is dropped aborts its transaction"]
pub struct Enlistment {
    pub(crate) branch: BranchContext,
    pub(crate) slot: Slot,
    enlisted: Branch,
    database: AnyProxied,
    enlister: Enlister,
    _age: Age,
}

impl Enlistment {
    /// How the transaction's commit must name it.
    pub fn enlisted(&self) -> &Branch {
        &self.enlisted
    }

    /// Returns once the branch can only abort. Roll the local transaction back then: no hook can reach the session.
    pub fn aborted(&self) -> impl Future<Output = ()> + Send + use<> {
        self.slot.taken()
    }

    /// Its program has rolled it back. The transaction can still commit, unless it names this branch.
    pub async fn withdraw(self) {
        let reason = AbortReason::withdrawal(&self.enlisted.resource);
        self.fail(reason).await;
    }

    /// The work cannot commit. The branch votes no with this reason.
    pub async fn fail(mut self, reason: AbortReason) {
        if let Some(mut vote) = self.slot.lock().await {
            *vote = Some(Err(reason));
        }
    }

    /// Takes the right to prepare the branch. Hooks wait until [`end_vote`](Self::end_vote).
    pub(crate) async fn begin_vote(&mut self) -> Result<OwnedMutexGuard<Vote>, AbortReason> {
        self.enlister.work_done(&self.branch.name);
        let vote = self.slot.lock().await;
        vote.ok_or_else(|| AbortReason::new(AbortKind::Requested, "the transaction has aborted"))
    }

    pub(crate) fn end_vote(&self, mut vote: OwnedMutexGuard<Vote>, voted: Result<&Prepared, &AbortReason>) {
        *vote = Some(voted.inspect_err(|reason| self.note_failure(reason)).cloned().map_err(Clone::clone));
    }

    /// The program aborts after an error, so no coordinator would count this failure as a vote.
    pub(crate) fn note_failure(&self, reason: &AbortReason) {
        self.database.note_failure(pactum_proto::failure::kind(reason), &reason.without_values());
    }
}

impl AsRef<Self> for Enlistment {
    fn as_ref(&self) -> &Self {
        self
    }
}

impl fmt::Debug for Enlistment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Enlistment").field("name", &self.branch.name).finish_non_exhaustive()
    }
}

delegate_hooks!([] AnyProxied);

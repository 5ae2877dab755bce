//! Branches on sessions that belong to another program, such as the client of a gateway.
//! `proxy.rs` has the rules that all databases share.

mod admission;
mod messages;
mod voting;

use std::fmt;
use std::future::Future;
use std::sync::Arc;

use futures::future::BoxFuture;
use pactum_core::commit_order::CommitOrder;
use pactum_core::id::{Branch, ResourceName};
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_guards::last_branch::LastBranches;
use sqlx::PgPool;
use tokio::time::timeout_at;

use self::admission::{Admitted, admit, in_time, restore_marks};
use self::voting::Left;
pub use self::voting::Position;
use super::{AnyProxied, Enlistment, JoinError, Joining, Named, ProxyTarget};
use crate::context::Context;
use crate::participant::erased::DynResource;
use crate::participant::lifecycle::StartError;
use crate::participant::resource::Prepared;
use crate::postgres::branch::probe::Probe;
use crate::postgres::branch::{last, marks};
use crate::postgres::driver::{ServicePool, Session};
use crate::postgres::sessions::primary::tenant_pool;
use crate::postgres::sessions::sql::{Identifier, Sql, run};
use crate::postgres::state::PostgresDatabase;
use crate::sql::backlog::{AsListing, Listing};
use crate::sql::delegate::delegate_hooks;
use crate::sql::early_votes::EarlyVotes;
use crate::sql::errors::BranchError;
use crate::sql::lock_waits::SessionName;
use crate::sql::options::Isolation;

/// A PostgreSQL database whose branches run on sessions that other programs lend. `pactum gateway` uses it. Cheap to clone.
///
/// It ends and recovers branches like a [`PostgresResource`](crate::postgres::PostgresResource), and may share its name with one. Its
/// transactions never commit in one phase.
#[derive(Clone)]
pub struct ProxiedResource {
    pub(crate) inner: Arc<PostgresDatabase>,
}

impl ProxiedResource {
    /// Makes a resource whose own connections are opened with `url`, which may list
    /// [several hosts](crate::postgres::sessions::primary::follow_primary). This does not wait for a connection.
    ///
    /// # Errors
    /// The name or the URL is invalid.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn new(name: &str, url: &str) -> Result<Self, StartError> {
        let resource = ResourceName::new(name)?;
        let (own, follower) =
            tenant_pool(url).map_err(|problem| StartError::Check { resource: resource.clone(), problem })?;
        let inner =
            PostgresDatabase::new(resource, ServicePool::new(own.clone()), own, true).following(follower);
        inner.settings().is_lent = true;
        Ok(Self { inner: Arc::new(inner) })
    }

    /// As [`PostgresResource::branch_owner`](crate::postgres::PostgresResource::branch_owner). The login of each session must be a
    /// member of the owner, unless that is a superuser.
    #[must_use]
    pub fn branch_owner(self, role: &str) -> Self {
        self.inner.settings().branch_owner = Some(Identifier::new(role));
        self
    }

    /// As [`PostgresResource::replaces`](crate::postgres::PostgresResource::replaces).
    #[must_use]
    pub fn replaces(self, system_identifier: u64) -> Self {
        self.inner.settings().replaced.insert(system_identifier);
        self
    }

    /// What keeps it on the primary. No part of the SDK's interface.
    #[doc(hidden)]
    pub fn follower(&self) -> &pactum_guards::primary::Follower {
        &self.inner.follower
    }

    /// As [`PostgresResource::own_pool`](crate::postgres::PostgresResource::own_pool).
    pub fn own_pool(&self) -> &PgPool {
        &self.inner.own
    }

    /// The hosts of its URL, if there are several. No part of the SDK's interface.
    #[doc(hidden)]
    pub fn hosts(&self) -> Option<&pactum_guards::primary::Hosts> {
        self.inner.follower.hosts()
    }

    /// Makes the session's open transaction a branch of the context's. From here on the lender must not pass a COMMIT
    /// on. Inside a savepoint, see [`ProxiedBranch::mark_again`].
    ///
    /// # Errors
    /// See [`JoinError`]. The local transaction must not commit.
    pub fn join<'a>(
        &'a self,
        context: &'a Context,
        session: &'a mut dyn Session,
        joining: Joining,
    ) -> BoxFuture<'a, Result<ProxiedBranch, JoinError>> {
        Box::pin(join(&self.inner, context, session, joining))
    }

    /// Whether a join that [looks for prepared branches](Joining::looks_for_prepared) will probably find none.
    pub fn expects_none_prepared(&self) -> bool {
        self.inner.backlog.was_empty()
    }

    /// Whether a branch has neither voted nor aborted. It would abort if its participant stopped.
    pub fn has_open_branches(&self) -> bool {
        !self.inner.early.is_empty()
    }

    pub(crate) fn hooks(&self) -> &dyn DynResource {
        self.inner.hooks()
    }
}

impl fmt::Debug for ProxiedResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LentResource").field("name", &self.inner.name).finish_non_exhaustive()
    }
}

async fn join(
    inner: &Arc<PostgresDatabase>,
    context: &Context,
    session: &mut dyn Session,
    joining: Joining,
) -> Result<ProxiedBranch, JoinError> {
    let named = Named::new(&**inner, context, joining.is_late_root).await?;
    let admitted = admit(inner, session, &named.branch, context.traceparent(), joining).await?;
    let age = inner.ages.begin(&named.branch.name);
    let place = named.enlist(AnyProxied(Arc::<PostgresDatabase>::clone(inner)), age, context).await?;
    Ok(ProxiedBranch { inner: Arc::clone(inner), place, admitted, checked: None })
}

impl ProxyTarget for PostgresDatabase {
    fn early(&self) -> &EarlyVotes {
        &self.early
    }
}

/// The open transaction of a lent session, as a branch. If it is dropped, the branch votes no.
#[must_use = "a branch that is dropped aborts its transaction"]
pub struct ProxiedBranch {
    inner: Arc<PostgresDatabase>,
    place: Enlistment,
    admitted: Admitted,
    /// What [`can_wait`](Self::can_wait) has found.
    checked: Option<Result<Probe, AbortReason>>,
}

/// What has become of a lent session's transaction at its vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Returned {
    /// It has ended, as decided if it has waited for that.
    Ended,
    /// It is prepared. Its settings stay in the session even if it aborts.
    Prepared,
    /// It has changed nothing, and is still open. The lender must end it as decided.
    Open,
}

impl ProxiedBranch {
    /// The server process that has the branch. No part of the SDK's interface.
    #[doc(hidden)]
    pub fn server_process(&self) -> i32 {
        self.admitted.backend.pid
    }

    /// How the transaction's commit must name it.
    pub fn enlisted(&self) -> &Branch {
        self.place.enlisted()
    }

    /// What the session's setting `pactum.commit_order` said when it joined.
    pub fn commit_order(&self) -> Option<CommitOrder> {
        self.admitted.commit_order
    }

    /// The session's `application_name` when it joined.
    pub fn application(&self) -> &str {
        &self.admitted.application
    }

    /// What the session's setting `pactum.name` said when it joined. It is empty if that is not set.
    pub fn given_name(&self) -> &str {
        &self.admitted.name
    }

    /// Whether its join has [looked for prepared branches](Joining::looks_for_prepared), and found none.
    pub fn found_none_prepared(&self) -> bool {
        self.admitted.found_none_prepared
    }

    /// Whether all its statements see one snapshot, which the join has taken at the latest.
    pub fn keeps_snapshot(&self) -> bool {
        self.admitted.isolation != Isolation::ReadCommitted
    }

    /// Restores its settings in a local transaction that has begun again. This takes no snapshot. The locks that name the session
    /// need a query, so its `application_name` stands in for them until [`mark_again`](Self::mark_again).
    ///
    /// # Errors
    /// The session must be closed.
    pub fn set_again<'a>(&'a self, session: &'a mut dyn Session) -> BoxFuture<'a, Result<(), BranchError>> {
        let sql = marks::set(Sql::default(), &self.place.branch.name, self.admitted.idle_limit);
        let name = SessionName::new(&self.place.branch.name);
        let sql = sql.text("; SET LOCAL application_name = '").splice(&name).text("'");
        Box::pin(in_time(&self.place.branch, async move { run(session, sql).await.map(drop) }))
    }

    /// Restores its settings and locks, which a rollback may have undone.
    ///
    /// # Errors
    /// The session must be closed.
    pub fn mark_again<'a>(&'a self, session: &'a mut dyn Session) -> BoxFuture<'a, Result<(), BranchError>> {
        Box::pin(in_time(&self.place.branch, restore_marks(session, &self.place.branch, &self.admitted)))
    }

    /// Makes relays hold back the messages that it has published before it joined, until all branches have committed. Call
    /// this after its work. A branch that `commits_last` can do without the rights for it.
    ///
    /// # Errors
    /// The branch must [fail](Self::fail).
    pub fn claim_messages<'a>(
        &'a self,
        session: &'a mut dyn Session,
        commits_last: bool,
    ) -> BoxFuture<'a, Result<(), AbortReason>> {
        Box::pin(async move {
            match self.admitted.may_claim {
                Some(true) => messages::claim(session, &self.place.branch).await,
                Some(false) if !commits_last => {
                    Err(AbortReason::new(AbortKind::LocalFailure, messages::NO_RIGHT))
                }
                Some(false) | None => Ok(()),
            }
        })
    }

    /// Checks the finished work of a joined branch, and returns whether it could commit together with the decision. If so, the lender
    /// may put [`commit_at`](Self::commit_at) off until the branch is [`asked`](Self::asked), and must send nothing on the session until
    /// then. `commit_at` reports a failed check. No part of the SDK's interface.
    #[doc(hidden)]
    pub fn can_wait<'a>(&'a mut self, session: &'a mut dyn Session) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let Admitted { backend, is_read_only, .. } = &self.admitted;
            let fits = |last: LastBranches| last.fits(self.place.branch.name.id, &backend.place);
            let may_fit =
                !is_read_only && !self.keeps_snapshot() && self.inner.last_branches().is_some_and(fits);
            // While the vote is held, an abort also ends a constraint's wait for a lock.
            if !(may_fit && self.place.slot.hold().await) {
                return false;
            }
            let checked = voting::check_ahead(&self.inner, session, &self.place.branch, &self.admitted).await;
            self.checked.insert(checked).as_ref().is_ok_and(|probe| probe.may_be_last_in.is_some())
        })
    }

    /// Returns once a hook has come for the branch, or its deadline has passed. No part of the SDK's interface.
    #[doc(hidden)]
    pub async fn asked(&self) {
        timeout_at(self.place.branch.deadline.into(), self.place.slot.reached()).await.ok();
    }

    /// Its program has rolled it back. The transaction can still commit, unless it names this branch.
    pub async fn withdraw(self) {
        self.place.withdraw().await;
    }

    /// Returns once the branch can only abort. Roll the local transaction back then: no hook can reach the session.
    pub fn aborted(&self) -> impl Future<Output = ()> + Send + use<> {
        self.place.aborted()
    }

    /// The work cannot commit. The branch votes no with this reason.
    pub async fn fail(self, reason: AbortReason) {
        self.place.fail(reason).await;
    }

    /// Votes for the finished work. If the branch can commit, `deciding` is awaited, which must commit the transaction for a
    /// root. Do not drop the future: an abort would not wait for the PREPARE then, and the branch would keep its locks until
    /// the next scan.
    ///
    /// # Errors
    /// The branch votes no. Roll back what is still open, or close the session if it has not answered.
    pub async fn commit_at<T>(
        mut self,
        position: Position,
        session: &mut dyn Session,
        deciding: impl Future<Output = T>,
    ) -> Result<(Returned, T), AbortReason> {
        let (returned, left) = self.vote(session, position).await?;
        let Left::Last(waiting) = left else {
            drop(self);
            return Ok((returned, deciding.await));
        };
        let deciding = async {
            let decided = deciding.await;
            // A root is still offered if the coordinator has refused its call. Any other branch is offered only in its prepare hook.
            if position != Position::Joined {
                last::withdraw(&self.inner, &self.place.branch).await;
            }
            decided
        };
        Ok((returned, tokio::join!(deciding, waiting.end(&self.inner.deciders, session)).0))
    }

    fn vote<'a>(
        &'a mut self,
        session: &'a mut dyn Session,
        position: Position,
    ) -> BoxFuture<'a, Result<(Returned, Left), AbortReason>> {
        Box::pin(async move {
            let vote = self.place.begin_vote().await?;
            let (branch, checked) = (&self.place.branch, self.checked.take());
            let voted = voting::vote(&self.inner, session, branch, &self.admitted, checked, position).await;
            self.place.end_vote(vote, voted.as_ref().map(|(prepared, _)| prepared));
            voted.map(|voted| match voted {
                (_, left @ Left::Reader) => (Returned::Open, left),
                (Prepared::Yes(_), left @ Left::Idle) => (Returned::Prepared, left),
                (_, left) => (Returned::Ended, left),
            })
        })
    }
}

#[doc(hidden)]
impl AsRef<Enlistment> for ProxiedBranch {
    fn as_ref(&self) -> &Enlistment {
        &self.place
    }
}

impl fmt::Debug for ProxiedBranch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LentBranch").field("name", &self.place.branch.name).finish_non_exhaustive()
    }
}

delegate_hooks!([] ProxiedResource);

impl AsListing for ProxiedResource {
    fn listing(&self) -> &dyn Listing {
        &*self.inner
    }
}

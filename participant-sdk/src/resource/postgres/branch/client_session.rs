//! Branches on sessions that belong to another program, such as the client of a gateway.
//!
//! Such a session goes on after its COMMIT, so its branch cannot wait for Prepare. It is prepared at that COMMIT, and is
//! *open, yet prepared* (`docs/failures.md`, C12). That is no vote: `early.rs` keeps the result until a hook takes it.
//!
//! ```text
//!  join ─▶ open ── prepare ─▶ prepared ── the prepare hook ─▶ yes
//!           │                    └─────── the abort hook ───▶ ROLLBACK PREPARED
//!           └─ any hook ─▶ `aborted` returns: the lender rolls back
//! ```

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use pactum_core::commit_order::CommitOrder;
use pactum_core::id::{Branch, BranchId, PreparedName, ResourceName};
use pactum_core::vote::{AbortKind, AbortReason};
use sqlx::PgPool;
use tokio::time::timeout;

use super::begin::{self, GRACE};
use super::driver::{ServicePool, Session};
use super::early::Slot;
use super::guard::forbid_commit;
use super::place;
use super::prepare::{self, Then};
use super::primary::own_pool;
use super::probe::{self, Work};
use super::settings::{Limits, session_limits, session_settings};
use super::sql::{Identifier, Sql, one_row, run};
use super::state::Inner;
use crate::context::Context;
use crate::participant::{EnlistError, StartError};
use crate::resource::ages::Age;
use crate::resource::database::Database as _;
use crate::resource::erased::DynResource;
use crate::resource::errors::{BranchError, describe};
use crate::resource::hooks::{BranchContext, HookError, Prepared};
use crate::resource::limits::limited;
use crate::resource::options::{BeginOptions, Isolation};

/// Where the session leads, its login, whether that may act as the role `$1`, and its settings.
const ASK: &str = concat!(
    "SELECT ",
    pactum_guards::place!(),
    ", quote_ident(session_user), pg_has_role(session_user, $1::name, 'MEMBER')::text, ",
    session_settings!(),
    ", ",
    session_limits!(),
    ", nullif(current_setting('pactum.commit_order', true), ''), upper(current_setting('transaction_isolation'))"
);

const IS_MARKED: &str = "SELECT (current_setting('pactum.branch', true) IS NOT DISTINCT FROM $1)::text";

/// How long a join waits for the transaction's coordinator. The session's program cannot cancel this wait.
const COORDINATOR_WITHIN: Duration = Duration::from_secs(5);

/// Not `CLOSE ALL`: the session may have cursors of earlier transactions. If its program has closed the guard, this fails.
const LIFT_GUARD: &str = "CLOSE pactum_guard; ";

/// A PostgreSQL database whose branches run on sessions that other programs lend. `pactum gateway` uses it. Cheap to clone.
///
/// It ends and recovers branches like a [`PostgresResource`](super::PostgresResource), and may share its name with one. Its
/// transactions never commit in one phase.
#[derive(Clone)]
pub struct LentResource {
    inner: Arc<Inner>,
}

impl LentResource {
    /// Makes a resource whose own connections are opened with `url`, which may list
    /// [several hosts](super::follow_primary). This does not wait for a connection.
    ///
    /// # Errors
    /// The name or the URL is invalid.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn new(name: &str, url: &str) -> Result<Self, StartError> {
        let resource = ResourceName::new(name)?;
        let (own, follower) =
            own_pool(url).map_err(|problem| StartError::Check { resource: resource.clone(), problem })?;
        let inner = Inner::new(resource, ServicePool::new(own.clone()), own, true).following(follower);
        inner.settings().is_lent = true;
        Ok(Self { inner: Arc::new(inner) })
    }

    /// As [`PostgresResource::branch_owner`](super::PostgresResource::branch_owner). The login of each session must be a
    /// member of the owner, unless that is a superuser.
    #[must_use]
    pub fn branch_owner(self, role: &str) -> Self {
        self.inner.settings().branch_owner = Some(Identifier::new(role));
        self
    }

    /// As [`PostgresResource::own_pool`](super::PostgresResource::own_pool).
    pub fn own_pool(&self) -> &PgPool {
        &self.inner.own
    }

    /// The hosts of its URL, if there are several. No part of the SDK's interface.
    #[doc(hidden)]
    pub fn hosts(&self) -> Option<&pactum_guards::primary::Hosts> {
        self.inner.follower.hosts()
    }

    /// Makes the session's open transaction a branch of the context's. From here on its waits end before the deadline, and
    /// the server refuses its COMMIT. Inside a savepoint, see [`LentBranch::mark_again`].
    ///
    /// # Errors
    /// See [`JoinError`]. The local transaction must not commit.
    pub fn join<'a>(
        &'a self,
        context: &'a Context,
        session: &'a mut dyn Session,
    ) -> BoxFuture<'a, Result<LentBranch, JoinError>> {
        Box::pin(join(&self.inner, context, session))
    }

    /// Whether a branch has neither voted nor aborted. It would abort if its participant stopped.
    pub fn has_open_branches(&self) -> bool {
        !self.inner.early.is_empty()
    }

    pub(in crate::resource) fn hooks(&self) -> &dyn DynResource {
        self.inner.hooks()
    }
}

impl fmt::Debug for LentResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LentResource").field("name", &self.inner.name).finish_non_exhaustive()
    }
}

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
    /// The database or the coordinator has refused, or did not answer.
    #[error(transparent)]
    Branch(#[from] BranchError),
}

async fn join(
    inner: &Arc<Inner>,
    context: &Context,
    session: &mut dyn Session,
) -> Result<LentBranch, JoinError> {
    let enlister = inner.enlister().ok_or(BranchError::NotStarted)?;
    let (deadline, not_begun) =
        (context.deadline(), |error| BranchError::NotBegun { message: describe(&error).into() });
    let admitted = admit(inner, session, time_max(deadline)).await?;
    let Ok(cluster) = timeout(COORDINATOR_WITHIN, enlister.wait_for_cluster()).await else {
        return Err(BranchError::NotEnlisted(EnlistError::NotAttached).into());
    };
    if context.time_left().is_zero() {
        return Err(BranchError::DeadlinePassed.into());
    }
    let name = PreparedName { cluster, id: context.id(), branch: BranchId::withdrawable(rand::random()) };
    // Before the coordinator knows the branch, since a hook may come at once.
    let (mut slot, age) = (inner.early.open(name.clone()), inner.ages.begin(&name));
    let branch = BranchContext { name, deadline };
    let marking = mark(session, "", &branch, admitted.limits);
    let adding = timeout(COORDINATOR_WITHIN, enlister.add(context, &inner.name, branch.name.branch));
    let (added, marked) = tokio::join!(adding, marking);
    let added = added.unwrap_or(Err(EnlistError::Unanswered)).map_err(BranchError::NotEnlisted)?;
    slot.keep();
    marked.map_err(not_begun)?;
    Ok(LentBranch { inner: Arc::clone(inner), branch, enlisted: added, slot, admitted, _age: age })
}

/// Gives the transaction its guard, name and time limits, after the commands in `start`.
async fn mark(
    session: &mut dyn Session,
    start: &'static str,
    branch: &BranchContext,
    limits: Limits,
) -> Result<(), sqlx::Error> {
    let left = branch.deadline.saturating_duration_since(Instant::now());
    let sql = Sql::default().text(start).text(forbid_commit!("send COMMIT as a statement of its own"));
    let sql = begin::name_and_limit(sql, true, BeginOptions::new(), &branch.name, left, limits);
    limited(time_max(branch.deadline), run(session, sql)).await.map(drop)
}

/// A session, as it was when it joined.
struct Admitted {
    /// The hash of its settings.
    settings: i64,
    limits: Limits,
    commit_order: Option<CommitOrder>,
    isolation: Isolation,
}

/// Checks that a branch of this session could be ended.
async fn admit(inner: &Inner, session: &mut dyn Session, time_max: Duration) -> Result<Admitted, JoinError> {
    let ending = &inner.ending().connections;
    let no_connection = |error: HookError| BranchError::NoConnection { message: error.to_string().into() };
    let owner = ending.role().await.map_err(no_connection)?;
    let asked = async {
        let row = one_row(session, ASK, &[Some(owner.name())]).await?;
        Ok((
            row.get::<String>(0)?,
            row.get::<String>(1)?,
            row.get::<bool>(2)?,
            row.get(3)?,
            Limits::read(&row, 4)?,
            row.optional::<String>(7)?,
            row.get::<String>(8)?,
        ))
    };
    let asked = limited(time_max, asked).await;
    let (found, login, is_member, settings, limits, order, level) =
        asked.map_err(|error| BranchError::NotBegun { message: describe(&error).into() })?;
    place::check(inner.ending(), &found).await.map_err(|error| JoinError::Elsewhere(error.to_string()))?;
    if !is_member && !ending.purpose().is_superuser() {
        return Err(JoinError::OtherLogin(format!(
            "branches of {} are ended as role {owner}, but login {login} may not prepare them as that role",
            inner.name
        )));
    }
    let order = order.map(|order| order.parse()).transpose();
    let commit_order = order
        .map_err(|error| BranchError::NotBegun { message: format!("pactum.commit_order: {error}").into() })?;
    let isolation =
        [Isolation::RepeatableRead, Isolation::Serializable].into_iter().find(|it| it.sql() == level);
    Ok(Admitted { settings, limits, commit_order, isolation: isolation.unwrap_or(Isolation::ReadCommitted) })
}

/// How long a statement can take. The server ends it at the deadline, so a longer silence means a dead connection.
fn time_max(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now()).saturating_add(GRACE)
}

/// The open transaction of a lent session, as a branch. If it is dropped, the branch votes no.
#[must_use = "a branch that is dropped aborts its transaction"]
pub struct LentBranch {
    inner: Arc<Inner>,
    branch: BranchContext,
    enlisted: Branch,
    slot: Slot,
    admitted: Admitted,
    _age: Age,
}

/// A lent session whose branch is prepared, or has ended since it changed nothing.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Returned {
    /// Whether the branch has changed settings of the session for good. They stay even if the transaction aborts.
    pub has_other_settings: bool,
}

impl LentBranch {
    /// How the transaction's commit must name it.
    pub fn enlisted(&self) -> &Branch {
        &self.enlisted
    }

    /// What the session's setting `pactum.commit_order` said when it joined.
    pub fn commit_order(&self) -> Option<CommitOrder> {
        self.admitted.commit_order
    }

    /// Whether all its statements see one snapshot, which the join has taken at the latest.
    pub fn keeps_snapshot(&self) -> bool {
        self.admitted.isolation != Isolation::ReadCommitted
    }

    /// Whether its isolation level is SERIALIZABLE.
    pub fn is_serializable(&self) -> bool {
        self.admitted.isolation == Isolation::Serializable
    }

    /// Begins the local transaction again, with a new snapshot. It must have no work yet.
    ///
    /// # Errors
    /// The session must be closed.
    pub fn restart<'a>(&'a self, session: &'a mut dyn Session) -> BoxFuture<'a, Result<(), BranchError>> {
        Box::pin(async move {
            let marked = mark(session, "ROLLBACK AND CHAIN; ", &self.branch, self.admitted.limits).await;
            marked.map_err(|error| BranchError::NotBegun { message: describe(&error).into() })
        })
    }

    /// Restores its guard, name and time limits, if a rollback to a savepoint from before the join has undone them.
    ///
    /// # Errors
    /// The session must be closed.
    pub fn mark_again<'a>(&'a self, session: &'a mut dyn Session) -> BoxFuture<'a, Result<(), BranchError>> {
        Box::pin(async move {
            let marking = async {
                let name = self.branch.name.to_string();
                if one_row(session, IS_MARKED, &[Some(&name)]).await?.get(0)? {
                    return Ok(());
                }
                mark(session, "", &self.branch, self.admitted.limits).await
            };
            let marked = limited(time_max(self.branch.deadline), marking).await;
            marked.map_err(|error| BranchError::NotBegun { message: describe(&error).into() })
        })
    }

    /// Its program has rolled it back. The transaction can still commit, unless it names this branch.
    pub async fn withdraw(self) {
        let reason = AbortReason::withdrawal(&self.inner.name);
        self.fail(reason).await;
    }

    /// Returns once the branch can only abort. Roll the local transaction back then: no hook can reach the session.
    pub fn aborted(&self) -> impl Future<Output = ()> + Send + use<> {
        self.slot.taken()
    }

    /// The work cannot commit. The branch votes no with this reason.
    pub async fn fail(self, reason: AbortReason) {
        if let Some(mut vote) = self.slot.lock().await {
            *vote = Some(Err(reason));
        }
    }

    /// Prepares the finished work. The session is then outside of any transaction. Do not drop the future: an abort would
    /// not wait for the PREPARE then, and the branch would keep its locks until the next scan.
    ///
    /// # Errors
    /// The branch votes no. Roll back what is still open, or close the session if it has not answered.
    pub fn prepare(self, session: &mut dyn Session) -> BoxFuture<'_, Result<Returned, AbortReason>> {
        Box::pin(async move {
            if let Some(enlister) = self.inner.enlister() {
                enlister.work_done(&self.branch.name);
            }
            let Some(mut vote) = self.slot.lock().await else {
                return Err(AbortReason::new(AbortKind::Requested, "the transaction has aborted"));
            };
            let (result, settings) = match self.send(session).await {
                Ok((prepared, settings)) => (Ok(prepared), settings),
                Err(reason) => (Err(reason), None),
            };
            *vote = Some(result.clone());
            result.map(|_| Returned {
                has_other_settings: settings.is_some_and(|now| now != self.admitted.settings),
            })
        })
    }

    async fn send(&self, session: &mut dyn Session) -> Result<(Prepared, Option<i64>), AbortReason> {
        let (inner, branch) = (&*self.inner, &self.branch);
        let work = Work {
            name: &branch.name,
            is_read_only: false,
            settings: self.admitted.settings,
            time_max: time_max(branch.deadline),
            may_be_last: false,
            may_stay_open: false,
            was_begun_early: false,
        };
        let mut probe = probe::check(inner, session, work).await.map_err(|unfit| unfit.reason)?;
        probe.other_role &= !inner.ending().connections.purpose().is_superuser();
        let start = Sql::default().text(LIFT_GUARD);
        let Some(xid) = probe.xid else {
            let ended =
                prepare::commit_read_only(inner, session, &branch.name, (start, Then::Idle), &probe).await;
            return ended.map(|settings| (Prepared::ReadOnly, settings));
        };
        match prepare::send(inner, session, branch, (start, Then::Idle), xid, &probe).await {
            Ok((evidence, settings)) => Ok((Prepared::Yes(evidence), settings)),
            Err(error) => Err(prepare::undo(inner, branch, xid, &probe, &error).await),
        }
    }
}

impl fmt::Debug for LentBranch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LentBranch").field("name", &self.branch.name).finish_non_exhaustive()
    }
}

//! The branch of a PostgreSQL database that a service works on.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use futures::future::BoxFuture;
use sqlx::PgPool;

use super::begin::LocalTransaction;
use super::probe::Probe;
use crate::context::Context;
use crate::context::borrows::Watch;
use crate::participant::resource::BranchContext;
use crate::postgres::PostgresResource;
use crate::postgres::driver::{BranchConnection, Driver, Lending, RawConnection};
use crate::postgres::state::PostgresDatabase;
use crate::sql::branch::Branch;
use crate::sql::errors::BranchError;
use crate::sql::handle::PostgresHandle;
use crate::sql::options::BeginOptions;
use crate::sql::transaction_view::TransactionView;

impl PostgresResource {
    /// Returns a [handle](crate::sql::handle::Handle) that runs statements in the context's transaction:
    /// `query.execute(stock.on(&tx))`. The first statement begins the branch.
    #[cfg_attr(
        not(feature = "executor"),
        deprecated = "a handle runs statements only with Pactum's feature `executor`"
    )]
    pub fn on(&self, context: &Context) -> PostgresHandle {
        PostgresHandle::new(Arc::<PostgresDatabase>::clone(&self.inner), context, BeginOptions::new())
    }

    /// Like [`on`](Self::on), with options such as an isolation level.
    #[cfg_attr(
        not(feature = "executor"),
        deprecated = "a handle runs statements only with Pactum's feature `executor`"
    )]
    pub fn on_with(&self, context: &Context, options: BeginOptions) -> PostgresHandle {
        PostgresHandle::new(Arc::<PostgresDatabase>::clone(&self.inner), context, options)
    }
}

impl<D: Driver> PostgresResource<D> {
    /// Begins a branch of the context's global transaction, with the database's default isolation.
    ///
    /// # Errors
    /// See [`BranchError`]. No branch was begun.
    pub async fn begin(&self, context: &Context) -> Result<PostgresBranch<D>, BranchError> {
        self.begin_with(context, BeginOptions::new()).await
    }

    /// Begins a branch of the context's global transaction. A statement that still runs at the
    /// transaction's deadline is cancelled, and soon after that the database ends an abandoned session. Dropping the future
    /// at any await does not harm the pool.
    ///
    /// From here on the branch belongs to the transaction. Unless you [enlist](PostgresBranch::enlist) or
    /// [leave](PostgresBranch::leave) it, commit aborts and names this resource.
    ///
    /// If the transaction has worked in this database before, in this process, the new branch continues that work and
    /// sees its changes. For this the earlier branch must have been enlisted, or dropped in a closure. This
    /// waits for that, and fails if the caller itself holds the branch or names another isolation level.
    ///
    /// # Errors
    /// See [`BranchError`]. No branch was begun.
    pub async fn begin_with(
        &self,
        context: &Context,
        options: BeginOptions,
    ) -> Result<PostgresBranch<D>, BranchError> {
        begin(&self.inner, context, options).await.map(BranchConnection::new).map(PostgresBranch)
    }

    /// Begins a branch that no coordinator knows.
    pub(crate) async fn open(
        &self,
        branch: &BranchContext,
        options: BeginOptions,
    ) -> Result<PostgresBranch<D>, BranchError> {
        Branch::open(&self.inner, branch, options).await.map(BranchConnection::new).map(PostgresBranch)
    }
}

/// The open local transaction of one branch. Use it as a connection of its [driver](crate::postgres::driver), as in
/// `query.execute(&mut *branch)`. Then call [`enlist`](Self::enlist). Code that needs the driver's own type, such as
/// `&mut PgConnection`, gets the [raw connection](BranchConnection::raw).
///
/// If you drop a branch without `enlist`, it is rolled back and the whole transaction aborts. The reason names
/// this resource. Call [`leave`](Self::leave) if the transaction should commit without this branch. A
/// [`read_only`](BeginOptions::read_only) branch can simply be dropped. Inside
/// [`Pactum::atomic`](crate::client::Pactum::atomic) and [`participate`](crate::client::Pactum::participate), dropped branches are enlisted.
/// As in a local transaction, a statement that is still running then is part of the work. So return an error after a timeout.
///
/// Do not send `COMMIT` or `ROLLBACK` yourself: the branch then votes no. After a `ROLLBACK`, writes fail. A `COMMIT`
/// fails too. For a
/// savepoint, use a nested transaction of sqlx, SeaORM or Diesel, but not of tokio-postgres, which would commit.
/// If the future of a nested begin is dropped half-way,
/// sqlx 0.9 rolls back the whole local transaction. Drop the branch in that case; it votes no.
#[must_use = "a branch that is dropped without enlist or leave aborts its transaction"]
pub struct PostgresBranch<D = PgPool>(pub(in crate::postgres) BranchConnection<D>);

impl<D: Driver> PostgresBranch<D> {
    /// Adds the finished work to the global transaction, which then commits or rolls it back. Checks with the
    /// database that the work can be prepared. Nothing is durable yet.
    ///
    /// If you drop the future at any await, the branch is still either enlisted or rolled back.
    ///
    /// # Errors
    /// The local transaction had failed or was ended by hand, or the global transaction has ended. The work is
    /// rolled back, and the global transaction cannot commit.
    pub async fn enlist(self) -> Result<(), BranchError> {
        enlist(self.0.0).await
    }

    /// Rolls the work back and takes it out of the global transaction, which may commit without it. Work of earlier
    /// branches that this one has continued stays.
    pub async fn leave(self) {
        leave(self.0.0).await;
    }

    /// The open local transaction, for a statement that the service has asked for.
    pub(crate) fn for_statement(&mut self) -> (&mut LocalTransaction, Watch) {
        self.0.0.for_statement()
    }

    /// Enlists the work without checking it.
    pub(crate) fn hold_unseen(self, xid: Option<u64>) {
        // Any values will do: if the branch wrongly got a yes vote, the test would notice.
        let server = Some((String::from("1"), String::from("00000001")));
        self.0.0.hold_unseen(Probe { xid, server, ..Probe::default() });
    }
}

impl PostgresBranch {
    /// The branch for a function that takes `&mut sqlx::Transaction`: `save(&mut *order.as_transaction().await?)`. This takes two
    /// round trips.
    ///
    /// # Errors
    /// The local transaction has failed, or its connection is lost.
    pub async fn as_transaction(&mut self) -> Result<TransactionView<'_, sqlx::Postgres>, sqlx::Error> {
        self.0.0.view().await
    }
}

// Not generic and not `async`, so that these futures are compiled once, in this crate.

fn begin<'a>(
    inner: &'a Arc<PostgresDatabase>,
    context: &'a Context,
    options: BeginOptions,
) -> BoxFuture<'a, Result<Branch<PostgresDatabase>, BranchError>> {
    Box::pin(Branch::begin(inner, context, options))
}

fn enlist(branch: Branch<PostgresDatabase>) -> BoxFuture<'static, Result<(), BranchError>> {
    Box::pin(branch.enlist())
}

fn leave(branch: Branch<PostgresDatabase>) -> BoxFuture<'static, ()> {
    Box::pin(branch.leave())
}

impl<D: Driver> Deref for PostgresBranch<D> {
    type Target = <D::Lending as Lending>::Target<BranchConnection<D>, RawConnection<D>>;

    fn deref(&self) -> &Self::Target {
        D::Lending::lend(&self.0, BranchConnection::raw_ref)
    }
}

impl<D: Driver> DerefMut for PostgresBranch<D> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        D::Lending::lend_mut(&mut self.0, BranchConnection::raw)
    }
}

impl<D> fmt::Debug for PostgresBranch<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

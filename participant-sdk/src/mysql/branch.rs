//! The branch of a MySQL or MariaDB database that a service works on.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use futures::future::BoxFuture;
use sqlx::MySqlConnection;

use super::MysqlResource;
use super::state::MysqlDatabase;
use crate::context::Context;
use crate::participant::resource::BranchContext;
use crate::sql::branch::Branch;
use crate::sql::errors::BranchError;
use crate::sql::handle::MysqlHandle;
use crate::sql::options::BeginOptions;
use crate::sql::transaction_view::TransactionView;

impl MysqlResource {
    /// Returns a [handle](crate::sql::handle::Handle) that runs statements in the context's transaction:
    /// `query.execute(stock.on(&tx))`. The first statement begins the branch.
    #[cfg_attr(
        not(feature = "executor"),
        deprecated = "a handle runs statements only with Pactum's feature `executor`"
    )]
    pub fn on(&self, context: &Context) -> MysqlHandle {
        MysqlHandle::new(Arc::<MysqlDatabase>::clone(&self.inner), context, BeginOptions::new())
    }

    /// Like [`on`](Self::on), with options such as an isolation level.
    #[cfg_attr(
        not(feature = "executor"),
        deprecated = "a handle runs statements only with Pactum's feature `executor`"
    )]
    pub fn on_with(&self, context: &Context, options: BeginOptions) -> MysqlHandle {
        MysqlHandle::new(Arc::<MysqlDatabase>::clone(&self.inner), context, options)
    }

    /// Begins a branch of the context's global transaction, with the session's isolation.
    ///
    /// # Errors
    /// See [`BranchError`]. No branch was begun.
    pub async fn begin(&self, context: &Context) -> Result<MysqlBranch, BranchError> {
        self.begin_with(context, BeginOptions::new()).await
    }

    /// Begins a branch of the context's global transaction. Lock waits in it end before the transaction's deadline, and
    /// soon after that the database ends an abandoned session. Dropping the future at any await does not harm the pool.
    ///
    /// From here on the branch belongs to the transaction. Unless you [enlist](MysqlBranch::enlist) or
    /// [leave](MysqlBranch::leave) it, commit aborts and names this resource.
    ///
    /// If the transaction has worked in this database before, in this process, the new branch continues that work and
    /// sees its changes. For this the earlier branch must have been enlisted, or dropped in a closure. This
    /// waits for that, and fails if the caller itself holds the branch or names another isolation level.
    ///
    /// # Failed statements
    /// As in any transaction of MySQL, a failed statement does not end the branch: only that statement has no effect. If
    /// your code handles the error and goes on, the rest commits. If it does not, it returns early, which drops the
    /// branch, and the whole transaction aborts. Only a deadlock ends the branch, and
    /// at MariaDB 11.6 or later a write conflict.
    ///
    /// # Errors
    /// See [`BranchError`]. No branch was begun.
    pub async fn begin_with(
        &self,
        context: &Context,
        options: BeginOptions,
    ) -> Result<MysqlBranch, BranchError> {
        begin(&self.inner, context, options).await.map(BranchConnection).map(MysqlBranch)
    }

    /// Begins a branch that no coordinator knows.
    pub(crate) async fn open(
        &self,
        branch: &BranchContext,
        options: BeginOptions,
    ) -> Result<MysqlBranch, BranchError> {
        Branch::open(&self.inner, branch, options).await.map(BranchConnection).map(MysqlBranch)
    }
}

/// The open local transaction of one branch. Use it as a connection, as in `query.execute(&mut *branch)`. Then call
/// [`enlist`](Self::enlist). Code that needs a [`MySqlConnection`] gets the [raw connection](BranchConnection::raw).
///
/// If you drop a branch without `enlist`, it is rolled back and the whole transaction aborts. The reason names
/// this resource. Call [`leave`](Self::leave) if the transaction should commit without this branch. A
/// [`read_only`](BeginOptions::read_only) branch can simply be dropped. Inside
/// [`Pactum::atomic`](crate::client::Pactum::atomic) dropped branches are enlisted when the closure returns
/// `Ok`. As in a local transaction, a statement that is still running then is part of the work.
///
/// For a savepoint, use a nested transaction (`branch.begin()`). The server refuses `COMMIT`, `ROLLBACK` and changes of
/// tables (DDL) in a branch.
#[must_use = "a branch that is dropped without enlist or leave aborts its transaction"]
pub struct MysqlBranch(BranchConnection);

impl MysqlBranch {
    /// The branch for a function that takes `&mut sqlx::Transaction`: `save(&mut *order.as_transaction().await?)`. This takes two
    /// round trips.
    ///
    /// # Errors
    /// The local transaction has failed, or its connection is lost.
    pub async fn as_transaction(&mut self) -> Result<TransactionView<'_, sqlx::MySql>, sqlx::Error> {
        self.0.0.view().await
    }

    /// Adds the finished work to the global transaction, which then commits or rolls it back. Nothing is durable yet.
    ///
    /// If you drop the future at any await, the branch is still either enlisted or rolled back.
    ///
    /// # Errors
    /// The global transaction has ended. The work is rolled back.
    pub async fn enlist(self) -> Result<(), BranchError> {
        self.0.0.enlist().await
    }

    /// Rolls the work back and takes it out of the global transaction, which may commit without it. Work of earlier
    /// branches that this one has continued stays.
    pub async fn leave(self) {
        self.0.0.leave().await;
    }
}

/// Not `async`, so that its future is compiled once, in this crate.
fn begin<'a>(
    inner: &'a Arc<MysqlDatabase>,
    context: &'a Context,
    options: BeginOptions,
) -> BoxFuture<'a, Result<Branch<MysqlDatabase>, BranchError>> {
    Box::pin(Branch::begin(inner, context, options))
}

/// The connection of a [`MysqlBranch`]. With the feature `executor`, Pactum sees each statement on it, so a lock in any database guards
/// all others.
#[derive(Debug)]
pub struct BranchConnection(Branch<MysqlDatabase>);

impl BranchConnection {
    /// The connection of sqlx, for code that needs that type. Pactum does not see its statements, so only one database's can be in
    /// use at a time. A second one makes the transaction abort. The use lasts until you drop the branch,
    /// or lend it mutably for a statement that Pactum sees.
    pub fn raw(&mut self) -> &mut MySqlConnection {
        &mut self.0
    }

    #[cfg(feature = "executor")]
    fn for_statement(&mut self) -> (&mut MySqlConnection, crate::context::borrows::Watch) {
        let (local, watch) = self.0.for_statement();
        (crate::sql::database::Local::connection(local), watch)
    }
}

#[cfg(feature = "executor")]
crate::sql::executor::branch_executor!(BranchConnection, sqlx::MySql);

impl Deref for MysqlBranch {
    type Target = cfg_select! { feature = "executor" => BranchConnection, _ => MySqlConnection };

    fn deref(&self) -> &Self::Target {
        cfg_select! { feature = "executor" => &self.0, _ => self.0.0.sqlx_ref() }
    }
}

impl DerefMut for MysqlBranch {
    fn deref_mut(&mut self) -> &mut Self::Target {
        cfg_select! { feature = "executor" => &mut self.0, _ => self.0.raw() }
    }
}

impl fmt::Debug for MysqlBranch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.0.fmt(f)
    }
}

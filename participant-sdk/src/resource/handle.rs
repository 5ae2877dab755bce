//! A *handle* runs sqlx statements in one database, as a part of a transaction.
//!
//! It has no state of its own. Each statement does what a `begin` does: it waits for its turn (`access.rs`), begins or
//! continues the branch, and catches up (`waiting.rs`). When it has ended, it hands the branch back.

#[cfg(feature = "executor")]
mod executor;
pub(super) mod lending;
mod savepoint;

use std::sync::Arc;
use std::{fmt, io};

use self::lending::{Lender, Lent};
use super::errors::BranchError;
use super::options::BeginOptions;
use super::turn::Purpose;
use crate::context::Context;

/// A [`Handle`] for PostgreSQL.
pub type PostgresHandle = Handle<sqlx::Postgres>;

/// A [`Handle`] for MySQL and MariaDB.
#[cfg(feature = "mysql")]
pub type MysqlHandle = Handle<sqlx::MySql>;

/// One database in one transaction. Use it as you would use a pool of sqlx. It needs the feature `executor`.
///
/// ```no_run
/// # #[cfg(feature = "executor")] mod example {
/// use pactum::{BoxError, Pactum, PostgresHandle, PostgresResource};
///
/// async fn sell(orders: &PostgresHandle, stock: &PostgresHandle) -> sqlx::Result<()> {
///     sqlx::query("INSERT INTO orders VALUES ('lamp')").execute(orders).await?;
///     sqlx::query("UPDATE items SET pieces = pieces - 1").execute(stock).await?;
///     Ok(())
/// }
///
/// async fn serve(pactum: Pactum, orders: PostgresResource, stock: PostgresResource) -> Result<(), BoxError> {
///     pactum.atomic(async |tx| Ok(sell(&orders.on(&tx), &stock.on(&tx)).await?)).await
/// }
/// # }
/// ```
///
/// All statements for one database run in one local transaction, one after the other. So a statement fails if a stream
/// of rows from that database is still open. If you drop a statement that has begun, as a timeout does, the
/// transaction aborts. To use a handle in another task, start that task with [`Context::spawn`].
///
/// If the database cannot take part, a statement fails with [`sqlx::Error::Io`], which has a [`BranchError`] among its
/// sources.
pub struct Handle<DB: sqlx::Database> {
    database: Arc<dyn Lender<DB>>,
    context: Context,
    options: BeginOptions,
}

impl<DB: sqlx::Database> Handle<DB> {
    pub(super) fn new(database: Arc<dyn Lender<DB>>, context: &Context, options: BeginOptions) -> Self {
        Self { database, context: context.untracked(), options }
    }

    /// Gets the branch for one statement.
    async fn lend(&self, purpose: Purpose) -> Result<Box<dyn Lent<DB>>, sqlx::Error> {
        self.check()?;
        let lending = Arc::clone(&self.database).lend(purpose, self.context.clone(), self.options);
        lending.await.map_err(not_run)
    }

    /// Refuses the uses that cannot work. The transaction then aborts, since earlier statements are only a part of the work.
    fn check(&self) -> Result<(), sqlx::Error> {
        let problem = if self.database.is_lenient() {
            "a handle needs strict mode: start with `Pactum::connect_strict` or `Pactum::embedded_strict`"
        } else if self.options.separate {
            "a handle shares its local transaction: use `begin_with` for a separate one"
        } else if !self.context.sees_end_of_work() {
            "a handle works only inside the closure of `atomic` or `participate` whose argument it was made from, or in the \
             task that has begun the transaction: start other tasks with `tx.spawn`, and wait for them"
        } else {
            return Ok(());
        };
        self.context.set_rollback_only(problem);
        Err(sqlx::Error::InvalidArgument(problem.to_owned()))
    }
}

impl<DB: sqlx::Database> Clone for Handle<DB> {
    fn clone(&self) -> Self {
        Self { database: Arc::clone(&self.database), context: self.context.clone(), options: self.options }
    }
}

impl<DB: sqlx::Database> fmt::Debug for Handle<DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Handle").field(self.database.resource()).field(&self.context.id()).finish()
    }
}

/// Makes the transaction abort if it is dropped while the program waits for a statement. Nobody knows then whether
/// the statement has had its effect, and the code after it has not run.
struct CancelGuard<'a> {
    context: &'a Context,
    is_armed: bool,
}

impl<'a> CancelGuard<'a> {
    fn new(context: &'a Context) -> Self {
        Self { context, is_armed: true }
    }

    fn arm(&mut self, is_armed: bool) {
        self.is_armed = is_armed;
    }
}

impl Drop for CancelGuard<'_> {
    fn drop(&mut self) {
        if self.is_armed {
            self.context.set_rollback_only(
                "a statement or savepoint was cancelled, as by a timeout, `select!` or a failed `try_join!`, so only a part of the work was done",
            );
        }
    }
}

/// An `io::Error` shows only the sources of the error that it wraps, so this makes the `BranchError` one of them.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct NotRun(#[source] BranchError);

fn not_run(error: BranchError) -> sqlx::Error {
    sqlx::Error::Io(io::Error::other(NotRun(error)))
}

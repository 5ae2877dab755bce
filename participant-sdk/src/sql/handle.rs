//! A *handle* runs sqlx statements in one database, as a part of a transaction.
//!
//! Each statement does what a `begin` does: it waits for its turn (`context/access.rs`), begins or
//! continues the branch, and catches up (`waiting.rs`). When it has ended, it hands the branch back.

pub(crate) mod any_database;
mod connection;
#[cfg(feature = "executor")]
pub(crate) mod executor;
mod savepoint;
mod statement;
#[cfg(feature = "executor")]
mod stream;

use std::any::Any;
use std::sync::Arc;
use std::{fmt, io};

use futures::future::BoxFuture;
use pactum_core::vote::AbortKind;
use parking_lot::Mutex;

use self::any_database::{AnyBranch, AnyDatabase};
pub use self::connection::HandleConnection;
use super::branch::Branch;
use super::database::SqlDatabase;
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
/// All statements for one database run in one local transaction, one after the other. If a statement follows a stream that is
/// still open, that stream's rows are kept in memory, up to 256 MiB for all streams of the resource. If you drop a statement that has begun, as a timeout does, the
/// transaction aborts. To use a handle in another task, start that task with [`Context::spawn`].
///
/// If the database cannot take part, a statement fails with an error that has a [`BranchError`] among its sources. That error is
/// [`sqlx::Error::Configuration`] after a mistake of the program, and otherwise [`sqlx::Error::Io`].
pub struct Handle<DB: sqlx::Database> {
    database: Arc<dyn AnyDatabase<DB>>,
    context: Context,
    options: BeginOptions,
    /// The connection of a transaction that `Acquire::begin` has begun.
    kept: Mutex<Option<HandleConnection<DB>>>,
}

impl<DB: sqlx::Database> Handle<DB> {
    pub(crate) fn new(database: Arc<dyn AnyDatabase<DB>>, context: &Context, options: BeginOptions) -> Self {
        Self { database, context: context.clone(), options, kept: Mutex::default() }
    }

    /// Gets the branch for one statement.
    async fn lend(&self, purpose: Purpose) -> Result<Box<dyn AnyBranch<DB>>, sqlx::Error> {
        let lending = Arc::clone(&self.database).lend(purpose, self.context.clone(), self.options);
        lending.await.map_err(not_run)
    }

    /// Runs a statement of the SDK, such as that of a lock, as a statement of this handle.
    pub(crate) async fn run_in<D, T, C>(&self, call: C) -> Result<T, sqlx::Error>
    where
        D: SqlDatabase<Sqlx = DB>,
        T: Send + 'static,
        C: for<'a> FnOnce(&'a mut D::Local) -> BoxFuture<'a, Result<T, BranchError>> + Send + 'static,
    {
        let statement = self.clone().run(Purpose::Statement, |lent| {
            let branch = (lent as &mut dyn Any)
                .downcast_mut::<Branch<D>>()
                .expect("each database of sqlx has one `D`");
            let running = call(branch.local_for_statements());
            Box::pin(async { running.await.map_err(not_run) })
        });
        statement.await
    }

    /// Gives back the connection that `Acquire::begin` has kept. The compiler ensures that its transaction has ended.
    fn release(&self) {
        let kept = self.kept.lock().take();
        drop(kept);
    }

    /// Refuses the uses that cannot work. The transaction then aborts, since earlier statements are only a part of the work.
    fn refuse_misuse(&self) -> Result<(), sqlx::Error> {
        self.release();
        let problem = if self.options.separate {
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
        self.release();
        Self::new(Arc::clone(&self.database), &self.context, self.options)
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
    match &error {
        BranchError::Ended(reason)
            if reason.cause().is_none()
                && matches!(
                    reason.kind,
                    AbortKind::BranchSetDiffers
                        | AbortKind::Deadline
                        | AbortKind::LocalFailure
                        | AbortKind::VotedNo
                ) =>
        {
            sqlx::Error::Configuration(Box::new(NotRun(error)))
        }
        BranchError::NotStarted => sqlx::Error::Configuration(Box::new(NotRun(error))),
        BranchError::Ended(_)
        | BranchError::DeadlinePassed
        | BranchError::NoConnection(_)
        | BranchError::NotBegun(_)
        | BranchError::NotEnlisted(_) => sqlx::Error::Io(io::Error::other(NotRun(error))),
    }
}

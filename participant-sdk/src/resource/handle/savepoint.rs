//! Savepoints of a handle.
//!
//! A rollback to a savepoint undoes all statements since, whoever has sent them. So a savepoint keeps the turn, and
//! other work of the transaction, such as a second helper in a `try_join!`, waits until it has ended.

use futures::future::BoxFuture;
use pactum_core::vote::{AbortKind, AbortReason};
use sqlx::{AssertSqlSafe, Database, Error, Executor};
use tokio::sync::MutexGuard;
use tokio::time::timeout;

use super::{CancelGuard, Handle, not_run};
use crate::access::enclosure::depth;
use crate::resource::errors::BranchError;
use crate::resource::turn::Purpose;

impl<DB: Database> Handle<DB>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    /// Runs a future inside a savepoint. If it returns an error, its statements in this database are undone, and the
    /// transaction can go on. Its work in other databases stays.
    ///
    /// ```no_run
    /// # #[cfg(feature = "executor")]
    /// # async fn example(orders: &pactum::PostgresHandle) -> sqlx::Result<()> {
    /// let add = sqlx::query("INSERT INTO customers VALUES ('ada')").execute(orders);
    /// match orders.savepoint(add).await {
    ///     Err(sqlx::Error::Database(error)) if error.is_unique_violation() => Ok(()),
    ///     added => added.map(drop),
    /// }
    /// # }
    /// ```
    ///
    /// Until the future has ended, only its own code can use this database. So it must not wait for a spawned task or a
    /// called service that does, or for a task that needs a savepoint.
    ///
    /// # Errors
    /// The future's error, or that of the savepoint's own statements. A read-only handle has no savepoints.
    pub async fn savepoint<T, E>(&self, work: impl Future<Output = Result<T, E>>) -> Result<T, E>
    where
        E: From<Error>,
    {
        self.check()?;
        if self.options.read_only {
            let problem = "a read-only handle has no savepoints: use a handle that may write";
            return Err(Error::InvalidArgument(problem.to_owned()).into());
        }

        let mut guard = CancelGuard::new(&self.context);
        let reserving = async {
            Ok((
                self.one_at_a_time().await?,
                self.database.reserve(&self.context).await.map_err(BranchError::Ended)?,
            ))
        };
        let result = match reserving.await {
            Ok((_lock, turn)) => turn.enclosure().around(self.between_savepoints(work)).await,
            Err(error) => Err(not_run(error).into()),
        };
        guard.arm(false);
        result
    }

    /// Savepoints in two databases could otherwise each wait for a statement in the other one.
    async fn one_at_a_time(&self) -> Result<Option<MutexGuard<'_, ()>>, BranchError> {
        if depth(self.context.id()) > 0 {
            return Ok(None);
        }
        timeout(self.context.time_left(), self.context.savepoints().lock()).await.map(Some).map_err(|_elapsed| {
            let problem = "another savepoint has lasted until the deadline: do not let it wait for a task that needs one too";
            self.context.set_rollback_only(problem);
            BranchError::Ended(AbortReason::new(AbortKind::Deadline, problem))
        })
    }

    async fn between_savepoints<T, E: From<Error>>(
        &self,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        self.set_savepoint().await?;
        let result = work.await;
        match self.end_savepoint(result.is_ok()).await {
            Ok(()) => result,
            Err(error) => {
                self.context.set_rollback_only(&format!("a savepoint could not be ended: {error}"));
                result.and(Err(error.into()))
            }
        }
    }

    /// MySQL replaces a savepoint of the same name, so each depth has its own.
    fn savepoint_name(&self) -> String {
        format!("pactum_{}", depth(self.context.id()))
    }

    fn set_savepoint(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async {
            let mut lent = self.lend(Purpose::Statement).await?;
            // The release of an earlier part's savepoint would take this one with it.
            lent.end_part().await.map_err(|reason| not_run(BranchError::Ended(reason)))?;
            lent.connection().execute(AssertSqlSafe(format!("SAVEPOINT {}", self.savepoint_name()))).await?;
            lent.hand_back();
            Ok(())
        })
    }

    fn end_savepoint(&self, keeps_work: bool) -> BoxFuture<'_, Result<(), Error>> {
        let name = self.savepoint_name();
        let (purpose, sql) = if keeps_work {
            (Purpose::Statement, format!("RELEASE SAVEPOINT {name}"))
        } else {
            (Purpose::Undo, format!("ROLLBACK TO {name}; RELEASE SAVEPOINT {name}"))
        };
        Box::pin(async move {
            let mut lent = self.lend(purpose).await?;
            lent.connection().execute(AssertSqlSafe(sql)).await?;
            lent.forget_part();
            lent.hand_back();
            Ok(())
        })
    }
}

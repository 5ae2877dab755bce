//! Savepoints of a handle.
//!
//! A rollback to a savepoint undoes all statements since, whoever has sent them. So a savepoint keeps the turn, and
//! other work of the transaction, such as a second helper in a `try_join!`, waits until it has ended. If nobody polls the
//! savepoint, that work goes on inside of it instead (`context/access/owners.rs`), and the savepoint can then only succeed.

use std::sync::Arc;

use futures::future::BoxFuture;
use pactum_core::vote::{AbortKind, AbortReason};
use sqlx::{AssertSqlSafe, Database, Error, Executor};
use tokio::time::timeout;

use super::{CancelGuard, Handle, not_run};
use crate::context::access::owners::Owner;
use crate::context::savepoint::Savepoint;
use crate::sql::errors::BranchError;
use crate::sql::turn::Purpose;

const HAS_OTHER_WORK: &str = "a savepoint cannot roll back, since other work has used its database inside it: wait for its tasks \
    inside of it, and do not leave its future unpolled, as in a loop over buffered savepoints";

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
    /// Until the future has ended, only its own code and the tasks that it starts with [`spawn`](crate::context::Context::spawn) can use this
    /// database. So it must not wait for any other task, or for a called service, that does.
    ///
    /// # Errors
    /// The future's error, or that of the savepoint's own statements. A read-only handle has no savepoints.
    pub async fn savepoint<T, E>(&self, work: impl Future<Output = Result<T, E>>) -> Result<T, E>
    where
        E: From<Error>,
    {
        self.refuse_misuse()?;
        if self.options.read_only {
            let problem = "a read-only handle has no savepoints: use a handle that may write";
            return Err(Error::InvalidArgument(problem.to_owned()).into());
        }

        let mut guard = CancelGuard::new(&self.context);
        let savepoint = Arc::default();
        let result = Savepoint::watch(&savepoint, self.in_turn(&savepoint, work)).await;
        guard.arm(false);
        result
    }

    async fn in_turn<T, E: From<Error>>(
        &self,
        savepoint: &Arc<Savepoint>,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let ended = |reason| not_run(BranchError::Ended(reason));
        let waited = timeout(
            self.context.time_left(),
            self.context.handles().begin_savepoint(|| self.context.is_busy_elsewhere(), savepoint),
        )
        .await;
        let _running = waited.map_err(|_elapsed| {
            let problem = "another savepoint has lasted until the deadline: do not let it wait for work outside of it that needs one too";
            self.context.set_rollback_only(problem);
            ended(AbortReason::new(AbortKind::Deadline, problem))
        })?;
        let turn = Owner::Savepoint(Arc::clone(savepoint))
            .of(self.database.reserve(&self.context))
            .await
            .map_err(ended)?;

        // MySQL replaces a savepoint of the same name, so each depth has its own.
        let name = format!("pactum_{}", turn.depth() + 1);
        let enclosed = savepoint.enclose(async {
            self.set_savepoint(&name).await?;
            let result = work.await;
            match self.end_savepoint(&name, savepoint, result.is_ok()).await {
                Ok(()) => result,
                Err(error) => {
                    self.context.set_rollback_only(&format!("a savepoint could not be ended: {error}"));
                    result.and(Err(error.into()))
                }
            }
        });
        enclosed.await
    }

    fn set_savepoint(&self, name: &str) -> BoxFuture<'static, Result<(), Error>> {
        let sql = AssertSqlSafe(format!("SAVEPOINT {name}"));
        Box::pin(self.clone().run(Purpose::Statement, |lent| {
            Box::pin(async {
                // The release of an earlier part's savepoint would take this one with it.
                lent.end_part().await.map_err(|reason| not_run(BranchError::Ended(reason)))?;
                lent.connection().execute(sql).await.map(drop)
            })
        }))
    }

    fn end_savepoint(
        &self,
        name: &str,
        savepoint: &Arc<Savepoint>,
        keeps_work: bool,
    ) -> BoxFuture<'static, Result<(), Error>> {
        let (purpose, sql) = if keeps_work {
            (Purpose::Statement, format!("RELEASE SAVEPOINT {name}"))
        } else {
            (Purpose::Undo, format!("ROLLBACK TO {name}; RELEASE SAVEPOINT {name}"))
        };
        let (savepoint, context) = (Arc::clone(savepoint), self.context.clone());
        Box::pin(self.clone().run(purpose, move |lent| {
            Box::pin(async move {
                // This statement has the turn, so work that enters from now on comes after the rollback.
                if !keeps_work && savepoint.has_other_work() {
                    // It counts as a conflict, since a busy machine can make a polled future look unpolled.
                    context.set_rollback_only_by_conflict(HAS_OTHER_WORK);
                }
                lent.connection().execute(AssertSqlSafe(sql)).await?;
                lent.forget_part();
                Ok(())
            })
        }))
    }
}

//! Runs a whole transaction as one closure, and runs it again where that is safe.
//!
//! The closure runs again only if the transaction certainly *aborted*, for a reason that may have passed: a
//! lock, a serialization failure, a coordinator that ended or was overloaded. If the outcome is unknown it
//! never runs again, because the work might be done twice (law 5).

use std::error::Error;
use std::future::Future;
use std::sync::atomic::Ordering;
use std::time::Duration;

use backon::BackoffBuilder as _;
use pactum_core::vote::{AbortKind, AbortReason};

use super::{Begin, Outcome, Pactum, Transaction};
use crate::context::{Context, WithTransaction as _};
use crate::error::{BoxError, Refusal, TransactionError};
use crate::participant::EnlistError;
use crate::resource::is_conflict;

/// How often a closure runs at most. If a conflict lasts longer, another run is unlikely to help.
const RUNS_MAX: usize = 5;

/// The first and the longest pause between runs. Pauses grow and are random, so that two conflicting
/// transactions do not meet again.
const PAUSE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));

impl Pactum {
    /// Runs a whole transaction. It begins the transaction, runs the closure, and commits when the closure
    /// returns `Ok`. If any part of the work failed, return `Err` to abort: `Ok` commits all that was written
    /// before. See [`Begin::run`] for the details, and for options such as a name.
    ///
    /// ```no_run
    /// # async fn example(
    /// #     pactum: pactum::Pactum, orders: pactum::PostgresResource, stock: pactum::PostgresResource,
    /// # ) -> Result<(), pactum::TransactionError> {
    /// pactum
    ///     .transaction(async |tx| {
    ///         let mut order = orders.begin(&tx).await?;
    ///         sqlx::query("INSERT INTO orders (item) VALUES (7)").execute(&mut *order).await?;
    ///         let mut item = stock.begin(&tx).await?;
    ///         sqlx::query("UPDATE items SET left = left - 1 WHERE id = 7").execute(&mut *item).await?;
    ///         Ok(())
    ///     })
    ///     .await
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`TransactionError`], which says whether the work may have been committed.
    pub async fn transaction<T, F, W>(&self, work: F) -> Result<T, TransactionError>
    where
        F: FnMut(Context) -> W,
        W: Future<Output = Result<T, BoxError>>,
    {
        self.begin().run(work).await
    }

    /// Runs the closure as a part of the [current transaction](Context::current): that of an enclosing closure, or
    /// that of the request which a handler serves. If there is none, this is [`transaction`](Self::transaction).
    ///
    /// Use it in a function that may be called inside a transaction. There, `Ok` means only that the work is done. It
    /// commits or aborts with the rest. If the closure returns `Err` or is dropped, the whole transaction aborts, even
    /// if the caller goes on. So it does if it is committed while the closure still runs.
    ///
    /// **A spawned task has no current transaction**, so the closure would commit alone there. Pass it on:
    /// `tokio::spawn(work.with(&tx))`.
    ///
    /// # Errors
    /// See [`TransactionError`]. Inside a transaction, only [`TransactionError::Failed`].
    pub async fn join<T, F, W>(&self, mut work: F) -> Result<T, TransactionError>
    where
        F: FnMut(Context) -> W,
        W: Future<Output = Result<T, BoxError>>,
    {
        let Some(context) = Context::current() else { return self.transaction(work).await };
        context.begin_joined();
        let mut unfinished = Unfinished(Some(&context));
        let value = inside(&context, &mut work).await.map_err(TransactionError::Failed)?;
        unfinished.0 = None;
        context.end_joined();
        Ok(value)
    }
}

/// A closure that has joined a transaction, which must abort unless the closure succeeds.
struct Unfinished<'a>(Option<&'a Context>);

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        if let Some(context) = self.0 {
            context.spoil("a closure that had joined it failed, or was dropped");
            context.end_joined();
        }
    }
}

impl Begin {
    /// Runs a whole transaction. It begins the transaction, runs the closure, and commits when the closure returns
    /// `Ok`. The result is `Ok` only after the decision is durable.
    ///
    /// * `Ok` commits everything that was written, even if only half of the work succeeded. If something failed or
    ///   timed out after it had written, return `Err`. To undo only that part, use a nested transaction
    ///   (`branch.begin()`) or [`leave`](crate::PostgresBranch::leave).
    /// * If the closure returns `Err`, or its future is dropped, everything aborts.
    /// * Branches that were begun in this process are enlisted when the closure returns. The transaction aborts if a
    ///   branch is still in use then, or was dropped in the middle of a statement at PostgreSQL.
    /// * Calls to other services through [`ContextLayer::client`](crate::ContextLayer::client) carry the transaction.
    ///   Those services enlist their own work.
    /// * After a lock timeout, a deadlock, a serialization failure or an overload the closure runs again, up to five
    ///   times in all. So do nothing in it that must not be repeated, except as part of the transaction. If the
    ///   outcome is unknown, the closure never runs again.
    /// * Inside another transaction this begins an independent one, which commits even if the outer one aborts. The
    ///   first time, a warning is logged. To take part in the outer one, use [`Pactum::join`].
    ///
    /// # Errors
    /// See [`TransactionError`], which says whether the work may have been committed.
    pub async fn run<T, F, W>(self, mut work: F) -> Result<T, TransactionError>
    where
        F: FnMut(Context) -> W,
        W: Future<Output = Result<T, BoxError>>,
    {
        let running = self.shared.admit()?;
        if let Some(outer) = Context::current()
            && !self.shared.warned_of_nesting.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(
                outer = %outer.id(),
                "a transaction runs inside another one, and commits even if that aborts; `Pactum::join` takes part \
                 in the outer one"
            );
        }
        let mut pauses = backon::ExponentialBuilder::default()
            .with_min_delay(PAUSE.0)
            .with_max_delay(PAUSE.1)
            .with_max_times(RUNS_MAX - 1)
            .with_jitter()
            .build();
        loop {
            let transaction = self.clone().begin_admitted(running.clone()).await?;
            let (error, again) = match once(transaction, &mut work).await {
                Ok(value) => return Ok(value),
                Err(failure) => failure,
            };
            let (Some(after), Some(pause)) = (again, pauses.next()) else { return Err(error) };
            tracing::debug!(%error, "running the transaction again");
            tokio::time::sleep(pause.max(after)).await;
        }
    }
}

/// Why a run did not commit, and how long to wait before the next run. `None` if there must be none.
type Failure = (TransactionError, Option<Duration>);

/// Runs the closure once, in the context's transaction.
async fn inside<W: Future>(context: &Context, work: &mut impl FnMut(Context) -> W) -> W::Output {
    let closure = context.for_closure();
    work(closure.0.clone()).with(&closure.0).await
}

async fn once<T, F, W>(transaction: Transaction, work: &mut F) -> Result<T, Failure>
where
    F: FnMut(Context) -> W,
    W: Future<Output = Result<T, BoxError>>,
{
    let value = match inside(transaction.context(), work).await {
        Ok(value) => value,
        Err(error) => {
            let again = again_after_error(&*error);
            let id = transaction.id();
            // If this does not reach the coordinator, the transaction aborts at its deadline.
            let aborted = transaction.abort().message(&error.to_string()).await;
            // Its statements were cancelled because of a deadlock, and the closure's error is only a result of that.
            if let Ok(Outcome::Aborted { reason, heuristic: None, .. }) = aborted
                && reason.is_deadlock()
            {
                return Err((TransactionError::Aborted { id, reason }, Some(Duration::ZERO)));
            }
            return Err((TransactionError::Failed(error), again));
        }
    };
    let id = transaction.id();
    match transaction.commit().await {
        Ok(Outcome::Committed { heuristic: None, .. }) => Ok(value),
        Ok(Outcome::Aborted { reason, heuristic: None, .. }) => {
            let again = again_after_abort(&reason);
            Err((TransactionError::Aborted { id, reason }, again))
        }
        Ok(outcome) => Err((TransactionError::Heuristic { id, outcome }, None)),
        Err(error) => {
            let again = error.refusal().and_then(Refusal::retry_after);
            Err((error.into(), again))
        }
    }
}

fn again_after_abort(reason: &AbortReason) -> Option<Duration> {
    matches!(reason.kind, AbortKind::LockTimeout | AbortKind::OwnerEnded).then_some(Duration::ZERO)
}

/// Looks for a cause that may be gone in the next run. Wrappers such as anyhow hide the error that they wrap, and show
/// only its sources. So the cause must be the source of what `begin`, `enlist` or sqlx has returned.
fn again_after_error(error: &(dyn Error + 'static)) -> Option<Duration> {
    std::iter::successors(Some(error), |error| (*error).source()).find_map(|cause| {
        let refused = || cause.downcast_ref::<EnlistError>()?.retry_after();
        is_conflict(cause).then_some(Duration::ZERO).or_else(refused)
    })
}

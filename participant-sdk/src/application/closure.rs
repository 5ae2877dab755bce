//! Runs a closure as a transaction, or as a part of one. `runs.rs` has the rules.
//!
//! The bounds are `FnMut` and `FnOnce` with a future as result. With `AsyncFnMut`, rustc cannot prove that the future
//! of a closure which borrows anything is `Send`.

use std::fmt::Display;
use std::future::Future;

use super::Pactum;
use super::gates::Site;
use super::runs::{Failure, Joined, Next, RUNS_MAX, Runs, give_up};
use super::transaction::Begin;
use crate::context::{Context, WithTransaction as _};
use crate::error::{AsError, BoxError, TransactionError};

impl Pactum {
    /// Runs the closure as one transaction. It commits if the closure returns `Ok`, and aborts if that returns `Err` or is
    /// dropped. The result is `Ok` only after the decision is durable. For options such as a name, see [`Begin`].
    ///
    /// ```no_run
    /// # async fn example(
    /// #     pactum: pactum::Pactum, orders: pactum::PostgresResource, stock: pactum::PostgresResource,
    /// # ) -> anyhow::Result<()> {
    /// pactum
    ///     .atomic(async |tx| {
    ///         let mut order = orders.begin(&tx).await?;
    ///         sqlx::query("INSERT INTO orders (item) VALUES (7)").execute(&mut *order).await?;
    ///         let mut item = stock.begin(&tx).await?;
    ///         sqlx::query("UPDATE items SET pieces = pieces - 1 WHERE id = 7").execute(&mut *item).await?;
    ///         Ok(())
    ///     })
    ///     .await
    /// # }
    /// ```
    ///
    /// * Branches that were begun in this process are enlisted when the closure returns. The transaction aborts if a
    ///   branch is still in use then, or was dropped in the middle of a statement of sqlx at PostgreSQL. Other drivers do
    ///   not show that, so the statement commits.
    /// * Calls to other services through [`ContextLayer::client`](crate::ContextLayer::client) carry the transaction.
    /// * After a lock timeout, a deadlock, a serialization failure or an overload the closure runs again, up to five
    ///   times in all. If the outcome is unknown, it never runs again.
    /// * Each run gets a clone of the closure. So it may own and consume values that are `Clone`. It cannot change a variable
    ///   outside of it, since that would keep the changes of an aborted run. Return the new value instead.
    /// * Runs that Pactum aborts to end a deadlock do not count, until the timeout of the first run has passed. The next
    ///   run is as old as the first, and the youngest transaction of a deadlock aborts. So each one gets through.
    ///
    /// # Errors
    /// The closure's error, unchanged: the transaction aborts. Or a [`TransactionError`] that was converted into that
    /// type, which says whether the work may have been committed. If Pactum has cancelled the closure's statements to end
    /// a deadlock, you get [`TransactionError::Aborted`] instead of the error that this caused.
    pub async fn atomic<T, E, W, Kind>(&self, work: impl FnOnce(Context) -> W + Clone) -> Result<T, E>
    where
        W: Future<Output = Result<T, E>>,
        E: From<TransactionError> + AsError<Kind>,
    {
        self.begin().atomic(work).await
    }

    /// Runs the closure as a part of the [current transaction](Context::current): that of an enclosing closure, or
    /// that of the request which a handler serves. If there is none, that is an error in
    /// [strict mode](crate#strict-mode). Otherwise the closure is then a transaction of its own.
    ///
    /// Use it in a function that may be called inside a transaction. There, `Ok` means only that the work is done. It
    /// commits or aborts with the rest. If the closure returns `Err` or is dropped, the whole transaction aborts, even
    /// if the caller goes on. So it does if it is committed, or if this service answers its caller, while the closure
    /// still runs.
    ///
    /// A spawned task has no current transaction, and neither has code beside an explicit [`begin`](Self::begin). Pass it on:
    /// `work.with(&tx)`.
    ///
    /// # Errors
    /// See [`TransactionError`]. Inside a transaction, only [`TransactionError::Failed`].
    pub async fn join<T, F, W>(&self, work: F) -> Result<T, TransactionError>
    where
        F: FnMut(Context) -> W,
        W: Future<Output = Result<T, BoxError>>,
    {
        match Joined::current(&self.shared)? {
            Some(joined) => as_part(joined, work).await.map_err(TransactionError::Failed),
            None => run_boxed(self.begin(), work).await,
        }
    }

    /// Like [`join`](Self::join), for any closure and with your own error type. It never runs the closure again.
    ///
    /// # Errors
    /// As of [`atomic`](Self::atomic). Inside a transaction, only the closure's error.
    pub async fn join_once<T, E, W>(&self, work: impl FnOnce(Context) -> W) -> Result<T, E>
    where
        W: Future<Output = Result<T, E>>,
        E: From<TransactionError> + Display,
    {
        match Joined::current(&self.shared)? {
            Some(joined) => as_part(joined, work).await,
            None => run_once(self.begin(), work).await,
        }
    }
}

impl Begin {
    /// [`Pactum::atomic`] with these options.
    ///
    /// # Errors
    /// As of [`Pactum::atomic`].
    pub async fn atomic<T, E, W, Kind>(self, work: impl FnOnce(Context) -> W + Clone) -> Result<T, E>
    where
        W: Future<Output = Result<T, E>>,
        E: From<TransactionError> + AsError<Kind>,
    {
        let work = move |context| work.clone()(context);
        repeat(self, RUNS_MAX, work, |error| Failure::of(error.as_error())).await?
    }
}

pub(super) async fn run_boxed<T, W: Future<Output = Result<T, BoxError>>>(
    begin: Begin,
    work: impl FnMut(Context) -> W,
) -> Result<T, TransactionError> {
    repeat(begin, RUNS_MAX, work, |error| Failure::of(&**error)).await?.map_err(TransactionError::Failed)
}

pub(super) async fn run_once<T, E, W>(begin: Begin, work: impl FnOnce(Context) -> W) -> Result<T, E>
where
    W: Future<Output = Result<T, E>>,
    E: From<TransactionError> + Display,
{
    let mut work = Some(work);
    let work = move |context| work.take().expect("there is only one run")(context);
    repeat(begin, 1, work, |error| Failure::last(error)).await?
}

/// Runs the closure in at most `max` transactions. The inner result is that of its last run.
async fn repeat<T, E, W: Future<Output = Result<T, E>>, F: FnMut(Context) -> W>(
    begin: Begin,
    max: usize,
    mut work: F,
    judge: fn(&E) -> Failure,
) -> Result<Result<T, E>, TransactionError> {
    let mut runs = Runs::new(begin, max, Site::of::<F, W>())?;
    loop {
        let transaction = runs.begin().await?;
        let result = tokio::select! {
            biased;
            result = inside(transaction.context(), &mut work) => Some(result),
            () = runs.time_is_up() => None,
        };
        let Some(result) = result else { return Err(give_up(transaction).await) };
        let failure = result.as_ref().err().map(judge);
        match runs.end(transaction, failure).await {
            Next::Return => return Ok(result),
            Next::Fail(error) => return Err(error),
            Next::Repeat => {}
        }
    }
}

async fn as_part<T, E, W: Future<Output = Result<T, E>>>(
    joined: Joined<'_>,
    work: impl FnOnce(Context) -> W,
) -> Result<T, E> {
    let value = inside(&joined.context, work).await?;
    joined.succeeded();
    Ok(value)
}

/// Runs the closure once, in the context's transaction.
async fn inside<W: Future>(context: &Context, work: impl FnOnce(Context) -> W) -> W::Output {
    let closure = context.for_closure();
    work(closure.0.clone()).with(&closure.0).await
}

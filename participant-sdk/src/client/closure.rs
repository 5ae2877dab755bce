//! Runs a closure as a transaction, or as a part of one. `runs.rs` has the rules.
//!
//! The bounds are `FnMut` and `FnOnce` with a future as result. With `AsyncFnMut`, rustc cannot prove that the future
//! of a closure which borrows anything is `Send`.
//!
//! If rustc cannot infer the error type, it prints the line of that bound. So the cure stands there as a comment.

use std::future::Future;

use super::Pactum;
use super::repeatable::Repeatable;
use super::runs::{JoinedClosure, Next, RUNS_MAX, RunFailure, Runs, give_up};
use super::transaction::Begin;
use crate::context::{Context, WithTransaction as _};
use crate::error::{AsError, FromTransactionError, TransactionError};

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
    ///         sqlx::query("INSERT INTO orders (item) VALUES (7)").execute(orders.on(&tx)).await?;
    ///         sqlx::query("UPDATE items SET pieces = pieces - 1 WHERE id = 7").execute(stock.on(&tx)).await?;
    ///         Ok(())
    ///     })
    ///     .await
    /// # }
    /// ```
    ///
    /// * Branches that were begun in this process are enlisted when the closure returns. The transaction aborts if a
    ///   branch is still in use then. A statement of a `begin` whose future was dropped runs to its end, and commits. If that
    ///   happens on a handle, the transaction aborts.
    /// * Calls to other services through [`ContextLayer::client`](crate::ContextLayer::client) carry the transaction.
    /// * After a lock timeout, a deadlock, a serialization failure or an overload the closure runs again, up to five
    ///   times in all. If the outcome is unknown, it never runs again.
    /// * Each run gets a clone of the closure. So it may own and consume values that are `Clone`. It cannot change a variable
    ///   outside of it, since that would keep the changes of an aborted run. Return the new value instead.
    /// * Runs that Pactum aborts to end a deadlock do not count, until the timeout of the first run has passed. The next
    ///   run is as old as the first, and the youngest transaction of a deadlock aborts. So each one gets through. Younger
    ///   runs that wait behind the aborted one are aborted with it, and all of them run again one at a time.
    ///
    /// # Errors
    /// The closure's error, unchanged: the transaction aborts. Or a [`TransactionError`] that was converted into that
    /// type, which says whether the work may have been committed. If Pactum has cancelled the closure's statements to end
    /// a deadlock, you get [`TransactionError::Aborted`] instead of the error that this caused.
    pub async fn atomic<T, E, W, Kind>(&self, work: impl FnOnce(Context) -> W + Repeatable) -> Result<T, E>
    where
        E: FromTransactionError + AsError<Kind>, // write `async |tx| -> Result<_, BoxError> { … }`
        W: Future<Output = Result<T, E>>,
    {
        self.begin().atomic(work).await
    }

    /// Like [`atomic`](Self::atomic), for a closure that consumes or changes values outside of it. It runs only once, so a
    /// conflict is returned as an error.
    ///
    /// # Errors
    /// As of [`atomic`](Self::atomic).
    pub async fn atomic_once<T, E, W, Kind>(&self, work: impl FnOnce(Context) -> W) -> Result<T, E>
    where
        E: FromTransactionError + AsError<Kind>, // write `async |tx| -> Result<_, BoxError> { … }`
        W: Future<Output = Result<T, E>>,
    {
        self.begin().atomic_once(work).await
    }

    /// Runs the closure as a part of the [current transaction](Context::current): that of the request which a handler serves,
    /// or that of an enclosing closure. It has the same form as that of [`atomic`](Self::atomic), and uses the same helpers.
    ///
    /// ```no_run
    /// # async fn handler(pactum: pactum::Pactum, stock: pactum::PostgresResource) -> Result<(), tonic::Status> {
    /// pactum
    ///     .participate(async |tx| {
    ///         let take = sqlx::query("UPDATE items SET pieces = pieces - 1 WHERE id = 7");
    ///         take.execute(stock.on(&tx)).await.map_err(|error| tonic::Status::from_error(error.into()))?;
    ///         Ok(())
    ///     })
    ///     .await
    /// # }
    /// ```
    ///
    /// `Ok` means only that the work is done. It commits or aborts with the rest. If the closure returns `Err` or is dropped, the
    /// whole transaction aborts, even if the caller goes on. So it does if the closure still runs at the commit, or when this
    /// service answers. After a conflict, the caller's `atomic` runs again.
    ///
    /// A handler gets its transaction from [`ContextLayer::server`](crate::ContextLayer::server). A spawned task has none, and
    /// neither has code beside an explicit [`begin`](Self::begin). Pass it on: `work.with(&tx)`.
    ///
    /// # Errors
    /// The closure's error, unchanged. If there is no transaction, the closure does not run, since its work would commit alone.
    /// You then get [`BeginError::NothingToJoin`](crate::error::BeginError::NothingToJoin), converted into your type.
    pub async fn participate<T, E, W, Kind>(&self, work: impl FnOnce(Context) -> W) -> Result<T, E>
    where
        E: FromTransactionError + AsError<Kind>, // write `async |tx| -> Result<_, BoxError> { … }`
        W: Future<Output = Result<T, E>>,
    {
        let joined = JoinedClosure::current(&self.shared)?;
        let result = tokio::select! {
            biased;
            result = inside(&joined.context, work) => result,
            reason = joined.context.interrupted() => {
                return Err(TransactionError::Aborted { id: joined.context.id(), reason }.into());
            }
        };
        match result {
            Ok(value) => {
                joined.succeeded();
                Ok(value)
            }
            Err(error) => {
                let failure = RunFailure::of(error.as_error());
                joined.failed(failure).await;
                Err(error)
            }
        }
    }
}

impl Begin {
    /// [`Pactum::atomic`] with these options.
    ///
    /// # Errors
    /// As of [`Pactum::atomic`].
    pub async fn atomic<T, E, W, Kind>(self, work: impl FnOnce(Context) -> W + Repeatable) -> Result<T, E>
    where
        E: FromTransactionError + AsError<Kind>, // write `async |tx| -> Result<_, BoxError> { … }`
        W: Future<Output = Result<T, E>>,
    {
        let work = move |context| work.for_one_run()(context);
        repeat(self, RUNS_MAX, work).await?
    }

    /// [`Pactum::atomic_once`] with these options.
    ///
    /// # Errors
    /// As of [`Pactum::atomic`].
    #[expect(clippy::missing_panics_doc, reason = "`repeat` makes one run")]
    pub async fn atomic_once<T, E, W, Kind>(self, work: impl FnOnce(Context) -> W) -> Result<T, E>
    where
        E: FromTransactionError + AsError<Kind>, // write `async |tx| -> Result<_, BoxError> { … }`
        W: Future<Output = Result<T, E>>,
    {
        let mut work = Some(work);
        repeat(self, 1, move |context| work.take().expect("there is only one run")(context)).await?
    }
}

/// Runs the closure in at most `max` transactions. The inner result is that of its last run.
async fn repeat<T, E: AsError<Kind>, Kind, W: Future<Output = Result<T, E>>>(
    begin: Begin,
    max: usize,
    mut work: impl FnMut(Context) -> W,
) -> Result<Result<T, E>, TransactionError> {
    let mut runs = Runs::new(begin.named_after::<W>(), max)?;
    loop {
        let transaction = runs.begin().await?;
        let run = runs.register(&transaction);
        let result = tokio::select! {
            biased;
            result = inside(transaction.context(), &mut work) => Ok(result),
            reason = runs.cut_short(&transaction) => Err(reason),
        };
        let result = match result {
            Ok(result) => result,
            Err(reason) => return Err(give_up(transaction, reason).await),
        };
        let failure = result.as_ref().err().map(|error| RunFailure::of(error.as_error()));
        match runs.end(transaction, run, failure).await {
            Next::Return => return Ok(result),
            Next::Fail(error) => return Err(error),
            Next::Repeat => {}
        }
    }
}

/// Runs the closure once, in the context's transaction.
async fn inside<W: Future>(context: &Context, work: impl FnOnce(Context) -> W) -> W::Output {
    let closure = context.for_closure();
    work(closure.0.clone()).with(&closure.0).await
}

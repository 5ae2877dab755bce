//! The forms in which a transaction runs as a closure. `runs.rs` has their rules.
//!
//! The bounds are `FnMut` and `FnOnce` with a future as result. With `AsyncFnMut`, rustc cannot prove that the future
//! of a closure which borrows anything is `Send`.

use std::fmt::Display;
use std::future::Future;

use super::Pactum;
use super::gates::Site;
use super::runs::{Failure, Joined, Next, RUNS_MAX, Runs};
use super::transaction::Begin;
use crate::context::{Context, WithTransaction as _};
use crate::error::{AsError, BoxError, TransactionError};

impl Pactum {
    /// Runs a whole transaction. It begins the transaction, runs the closure, and commits when the closure
    /// returns `Ok`. If any part of the work failed, return `Err` to abort: `Ok` commits all that was written
    /// before. See [`Begin::run`] for the details, and for options such as a name. For a closure that owns or changes
    /// values, or has an error type of its own, see [the other forms](crate#closures).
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

    /// Like [`transaction`](Self::transaction), for any closure and with your own error type. The closure may own,
    /// consume and change what it captures. Therefore it runs **only once**, and a conflict is returned as an error.
    ///
    /// An abort does not undo what the closure has changed outside of the databases.
    ///
    /// ```no_run
    /// # async fn example(pactum: pactum::Pactum, stock: pactum::PostgresResource) -> anyhow::Result<()> {
    /// let items = vec![String::from("lamp"), String::from("desk")];
    /// let mut taken = 0;
    /// pactum
    ///     .transaction_once(async |tx| {
    ///         let mut shelf = stock.begin(&tx).await?;
    ///         for item in items {
    ///             let take = sqlx::query("UPDATE items SET pieces = pieces - 1 WHERE name = $1 AND pieces > 0");
    ///             let changed = take.bind(&item).execute(&mut *shelf).await?.rows_affected();
    ///             anyhow::ensure!(changed == 1, "{item} is sold out");
    ///             taken += 1;
    ///         }
    ///         Ok(())
    ///     })
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The closure's error, unchanged: the transaction aborts. Or a [`TransactionError`] that was converted into that
    /// type, which says whether the work may have been committed. If Pactum has cancelled the closure's statements to end
    /// a deadlock, you get [`TransactionError::Aborted`] instead of the error that this caused.
    pub async fn transaction_once<T, E, W>(&self, work: impl FnOnce(Context) -> W) -> Result<T, E>
    where
        W: Future<Output = Result<T, E>>,
        E: From<TransactionError> + Display,
    {
        self.begin().run_once(work).await
    }

    /// Like [`transaction_once`](Self::transaction_once), but runs the closure again after a conflict, as
    /// [`transaction`](Self::transaction) does.
    ///
    /// Each run gets a clone of the closure. So it may own and consume values that are `Clone`, and each run finds them
    /// as they were at first. It cannot change a variable outside of it, since that would keep the changes of an aborted
    /// run. Return the new value instead.
    ///
    /// A conflict is recognised if the database's error is the closure's error or one of its
    /// [sources](std::error::Error::source). An error that was turned into text is not.
    ///
    /// # Errors
    /// As of [`transaction_once`](Self::transaction_once), for the last run.
    pub async fn transaction_retrying<T, E, W, Kind>(
        &self,
        work: impl FnOnce(Context) -> W + Clone,
    ) -> Result<T, E>
    where
        W: Future<Output = Result<T, E>>,
        E: From<TransactionError> + AsError<Kind>,
    {
        self.begin().run_retrying(work).await
    }

    /// Runs the closure as a part of the [current transaction](Context::current): that of an enclosing closure, or
    /// that of the request which a handler serves. If there is none, this is [`transaction`](Self::transaction).
    ///
    /// Use it in a function that may be called inside a transaction. There, `Ok` means only that the work is done. It
    /// commits or aborts with the rest. If the closure returns `Err` or is dropped, the whole transaction aborts, even
    /// if the caller goes on. So it does if it is committed, or if this service answers its caller, while the closure
    /// still runs.
    ///
    /// **A spawned task has no current transaction**, so the closure would commit alone there. Pass it on:
    /// `tokio::spawn(work.with(&tx))`.
    ///
    /// # Errors
    /// See [`TransactionError`]. Inside a transaction, only [`TransactionError::Failed`].
    pub async fn join<T, F, W>(&self, work: F) -> Result<T, TransactionError>
    where
        F: FnMut(Context) -> W,
        W: Future<Output = Result<T, BoxError>>,
    {
        match Joined::current() {
            Some(joined) => as_part(joined, work).await.map_err(TransactionError::Failed),
            None => self.transaction(work).await,
        }
    }

    /// Like [`join`](Self::join), for any closure and with your own error type. If there is no current transaction, this
    /// is [`transaction_once`](Self::transaction_once).
    ///
    /// # Errors
    /// As of [`transaction_once`](Self::transaction_once). Inside a transaction, only the closure's error.
    pub async fn join_once<T, E, W>(&self, work: impl FnOnce(Context) -> W) -> Result<T, E>
    where
        W: Future<Output = Result<T, E>>,
        E: From<TransactionError> + Display,
    {
        match Joined::current() {
            Some(joined) => as_part(joined, work).await,
            None => self.begin().run_once(work).await,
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
    ///   branch is still in use then, or was dropped in the middle of a statement of sqlx at PostgreSQL. Other drivers do
    ///   not show that, so the statement commits.
    /// * Calls to other services through [`ContextLayer::client`](crate::ContextLayer::client) carry the transaction.
    ///   Those services enlist their own work.
    /// * After a lock timeout, a deadlock, a serialization failure or an overload the closure runs again, up to five
    ///   times in all. So do nothing in it that must not be repeated, except as part of the transaction. If the
    ///   outcome is unknown, the closure never runs again.
    /// * Runs that Pactum aborts to end a deadlock do not count, until the timeout of the first run has passed. The next
    ///   run is as old as the first, and the youngest transaction of a deadlock aborts. So each one gets through.
    /// * While a closure often ends in deadlocks, fewer calls of it run at once. The others wait before their transaction
    ///   begins, oldest first, and at most for as long as their timeout.
    /// * Inside another transaction this begins an independent one, which commits even if the outer one aborts. The
    ///   first time, a warning is logged. To take part in the outer one, use [`Pactum::join`].
    ///
    /// # Errors
    /// See [`TransactionError`], which says whether the work may have been committed.
    pub async fn run<T, F, W>(self, work: F) -> Result<T, TransactionError>
    where
        F: FnMut(Context) -> W,
        W: Future<Output = Result<T, BoxError>>,
    {
        repeat(self, RUNS_MAX, work, |error| Failure::of(&**error)).await?.map_err(TransactionError::Failed)
    }

    /// [`Pactum::transaction_once`] with these options.
    ///
    /// # Errors
    /// As of [`Pactum::transaction_once`].
    #[expect(clippy::missing_panics_doc, reason = "there is only one run")]
    pub async fn run_once<T, E, W>(self, work: impl FnOnce(Context) -> W) -> Result<T, E>
    where
        W: Future<Output = Result<T, E>>,
        E: From<TransactionError> + Display,
    {
        let mut work = Some(work);
        let work = move |context| work.take().expect("there is only one run")(context);
        repeat(self, 1, work, |error| Failure::last(error)).await?
    }

    /// [`Pactum::transaction_retrying`] with these options.
    ///
    /// # Errors
    /// As of [`Pactum::transaction_retrying`].
    pub async fn run_retrying<T, E, W, Kind>(self, work: impl FnOnce(Context) -> W + Clone) -> Result<T, E>
    where
        W: Future<Output = Result<T, E>>,
        E: From<TransactionError> + AsError<Kind>,
    {
        let work = move |context| work.clone()(context);
        repeat(self, RUNS_MAX, work, |error| Failure::of(error.as_error())).await?
    }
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
        let result = inside(transaction.context(), &mut work).await;
        let failure = result.as_ref().err().map(judge);
        match runs.end(transaction, failure).await {
            Next::Return => return Ok(result),
            Next::Fail(error) => return Err(error),
            Next::Repeat => {}
        }
    }
}

async fn as_part<T, E, W: Future<Output = Result<T, E>>>(
    joined: Joined,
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

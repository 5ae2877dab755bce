//! The forms of a closure that [`Pactum::atomic`] and [`Pactum::participate`] have replaced.

use std::fmt::Display;
use std::future::Future;

use super::Pactum;
use super::closure::{as_part, run_boxed, run_once};
use super::runs::{Failure, Joined};
use super::transaction::Begin;
use crate::context::Context;
use crate::error::{AsError, BoxError, TransactionError};

impl Pactum {
    /// Like [`participate`](Self::participate), with the closure's error in a box. Without strict mode and without a current
    /// transaction, the closure is a transaction of its own.
    ///
    /// # Errors
    /// See [`TransactionError`]. Inside a transaction, only [`TransactionError::Failed`].
    #[doc(hidden)]
    #[deprecated(
        note = "use `Pactum::participate`, which takes any closure, also `async move`, and returns its own error type"
    )]
    pub async fn join<T, F, W>(&self, work: F) -> Result<T, TransactionError>
    where
        F: FnMut(Context) -> W,
        W: Future<Output = Result<T, BoxError>>,
    {
        match Joined::current(&self.shared)? {
            Some(joined) => {
                as_part(joined, work, |error| Failure::of(&**error)).await.map_err(TransactionError::Failed)
            }
            None => run_boxed(self.begin(), work).await,
        }
    }

    /// Like [`join`](Self::join), for any closure and with your own error type. It never runs the closure again.
    ///
    /// # Errors
    /// As of [`atomic`](Self::atomic). Inside a transaction, only the closure's error.
    #[doc(hidden)]
    #[deprecated(note = "use `Pactum::participate`, which also tells the caller of a conflict")]
    pub async fn join_once<T, E, W>(&self, work: impl FnOnce(Context) -> W) -> Result<T, E>
    where
        W: Future<Output = Result<T, E>>,
        E: From<TransactionError> + Display,
    {
        match Joined::current(&self.shared)? {
            Some(joined) => as_part(joined, work, |error| Failure::last(error)).await,
            None => run_once(self.begin(), work).await,
        }
    }

    /// Like [`atomic`](Self::atomic), with the closure's error in a box.
    ///
    /// # Errors
    /// See [`TransactionError`].
    #[doc(hidden)]
    #[deprecated(note = "use `Pactum::atomic`, which returns the closure's own error type")]
    pub async fn transaction<T, F, W>(&self, work: F) -> Result<T, TransactionError>
    where
        F: FnMut(Context) -> W,
        W: Future<Output = Result<T, BoxError>>,
    {
        run_boxed(self.begin(), work).await
    }

    /// Like [`atomic`](Self::atomic), for any closure. It runs only once, and a conflict is returned as an error.
    ///
    /// # Errors
    /// As of [`atomic`](Self::atomic).
    #[doc(hidden)]
    #[deprecated(note = "use `Pactum::atomic_once`")]
    pub async fn transaction_once<T, E, W>(&self, work: impl FnOnce(Context) -> W) -> Result<T, E>
    where
        W: Future<Output = Result<T, E>>,
        E: From<TransactionError> + Display,
    {
        run_once(self.begin(), work).await
    }

    /// The same as [`atomic`](Self::atomic).
    ///
    /// # Errors
    /// As of [`atomic`](Self::atomic).
    #[doc(hidden)]
    #[deprecated(note = "use `Pactum::atomic`, which is the same")]
    pub async fn transaction_retrying<T, E, W, Kind>(
        &self,
        work: impl FnOnce(Context) -> W + Clone,
    ) -> Result<T, E>
    where
        W: Future<Output = Result<T, E>>,
        E: From<TransactionError> + AsError<Kind>,
    {
        self.atomic(work).await
    }
}

impl Begin {
    /// Like [`atomic`](Self::atomic), with the closure's error in a box.
    ///
    /// # Errors
    /// See [`TransactionError`].
    #[doc(hidden)]
    #[deprecated(note = "use `Begin::atomic`, which returns the closure's own error type")]
    pub async fn run<T, F, W>(self, work: F) -> Result<T, TransactionError>
    where
        F: FnMut(Context) -> W,
        W: Future<Output = Result<T, BoxError>>,
    {
        run_boxed(self, work).await
    }

    /// Like [`atomic`](Self::atomic), for any closure. It runs only once, and a conflict is returned as an error.
    ///
    /// # Errors
    /// As of [`atomic`](Self::atomic).
    #[doc(hidden)]
    #[deprecated(note = "use `Begin::atomic_once`")]
    pub async fn run_once<T, E, W>(self, work: impl FnOnce(Context) -> W) -> Result<T, E>
    where
        W: Future<Output = Result<T, E>>,
        E: From<TransactionError> + Display,
    {
        run_once(self, work).await
    }

    /// The same as [`atomic`](Self::atomic).
    ///
    /// # Errors
    /// As of [`atomic`](Self::atomic).
    #[doc(hidden)]
    #[deprecated(note = "use `Begin::atomic`, which is the same")]
    pub async fn run_retrying<T, E, W, Kind>(self, work: impl FnOnce(Context) -> W + Clone) -> Result<T, E>
    where
        W: Future<Output = Result<T, E>>,
        E: From<TransactionError> + AsError<Kind>,
    {
        self.atomic(work).await
    }
}

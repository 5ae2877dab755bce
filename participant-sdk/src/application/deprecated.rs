//! The forms of a closure that [`Pactum::atomic`] has replaced.

use std::fmt::Display;
use std::future::Future;

use super::Pactum;
use super::closure::{run_boxed, run_once};
use super::transaction::Begin;
use crate::context::Context;
use crate::error::{AsError, BoxError, TransactionError};

impl Pactum {
    /// Like [`atomic`](Self::atomic), with the closure's error in a box.
    ///
    /// # Errors
    /// See [`TransactionError`].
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
    #[deprecated(
        note = "use `Pactum::atomic`, or `Pactum::begin` and `commit().or_fail()` if the closure cannot be cloned"
    )]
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
    #[deprecated(
        note = "use `Begin::atomic`, or `Pactum::begin` and `commit().or_fail()` if the closure cannot be cloned"
    )]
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
    #[deprecated(note = "use `Begin::atomic`, which is the same")]
    pub async fn run_retrying<T, E, W, Kind>(self, work: impl FnOnce(Context) -> W + Clone) -> Result<T, E>
    where
        W: Future<Output = Result<T, E>>,
        E: From<TransactionError> + AsError<Kind>,
    {
        self.atomic(work).await
    }
}

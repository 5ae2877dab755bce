//! Spares the closures of the tests the name of their error type.

use pactum::application::Begin;
use pactum::{AbortReason, BoxError, Context, TransactionError};

pub(crate) trait AtomicBoxed {
    /// Runs `atomic` with a closure that may return any error.
    async fn atomic_boxed<T, W>(self, work: impl Fn(Context) -> W) -> Result<T, BoxError>
    where
        W: Future<Output = Result<T, BoxError>>;
}

impl AtomicBoxed for Begin {
    async fn atomic_boxed<T, W>(self, work: impl Fn(Context) -> W) -> Result<T, BoxError>
    where
        W: Future<Output = Result<T, BoxError>>,
    {
        self.atomic(&work).await
    }
}

/// Why Pactum has aborted the transaction. Returns `None` after a commit, and for an error of the closure itself.
pub(crate) fn abort_of<T>(result: &Result<T, BoxError>) -> Option<&AbortReason> {
    let TransactionError::Aborted { reason, .. } = result.as_ref().err()?.downcast_ref()? else {
        return None;
    };
    Some(reason)
}

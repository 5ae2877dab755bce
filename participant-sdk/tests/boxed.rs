//! Lets a test match on how a transaction has ended, while its closure may return any error.

use futures::TryFutureExt as _;
use pactum::application::Begin;
use pactum::{BoxError, Context, TransactionError};

pub(crate) trait AtomicBoxed {
    /// Runs `atomic`, and returns the closure's error as [`TransactionError::Failed`].
    async fn atomic_boxed<T, W>(self, work: impl Fn(Context) -> W) -> Result<T, TransactionError>
    where
        W: Future<Output = Result<T, BoxError>>;
}

impl AtomicBoxed for Begin {
    async fn atomic_boxed<T, W>(self, work: impl Fn(Context) -> W) -> Result<T, TransactionError>
    where
        W: Future<Output = Result<T, BoxError>>,
    {
        self.atomic(|tx| work(tx).map_err(TransactionError::Failed)).await
    }
}

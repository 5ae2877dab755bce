//! Who tells a relay that all branches of a transaction have ended.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use pactum::{BoxError, Cluster, Pactum, TransactionId};

/// Knows which transactions have finished. A [`Pactum`] asks its coordinators; `pactum relay --log` reads the decision log.
pub trait Progress: Send + Sync + 'static {
    /// Whose transactions it knows. `None` while it cannot answer.
    fn cluster(&self) -> Option<Cluster>;

    /// As [`Pactum::unfinished`].
    fn unfinished<'a>(
        &'a self,
        ids: &'a BTreeSet<TransactionId>,
    ) -> BoxFuture<'a, Result<BTreeSet<TransactionId>, BoxError>>;
}

impl Progress for Pactum {
    fn cluster(&self) -> Option<Cluster> {
        Self::cluster(self)
    }

    fn unfinished<'a>(
        &'a self,
        ids: &'a BTreeSet<TransactionId>,
    ) -> BoxFuture<'a, Result<BTreeSet<TransactionId>, BoxError>> {
        Box::pin(async move { Ok(Self::unfinished(self, ids).await?) })
    }
}

//! Who tells a relay that all branches of a transaction have ended.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use pactum::resource::PreparedName;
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

/// For each branch that has published a message, why that must wait. A message of a plain transaction has no branch.
pub(crate) async fn why_unfinished(
    progress: &dyn Progress,
    branches: &[Option<&str>],
) -> Vec<Option<String>> {
    let cluster = progress.cluster();
    let transaction = |branch: &str| match (branch.parse::<PreparedName>(), &cluster) {
        (Ok(name), Some(cluster)) if name.cluster == *cluster => Ok(name.id),
        (_, None) => Err("no coordinator is connected to say whether its transaction has finished".into()),
        (_, Some(cluster)) => Err(format!(
            "its transaction is not one of the cluster {cluster}: give the relay its own coordinator or log. In a copy of \
             a database, drop the message, or let the relay send at once"
        )),
    };
    let transactions: Vec<_> = branches.iter().map(|branch| branch.map(transaction)).collect();
    let unfinished = progress.unfinished(&transactions.iter().flatten().flatten().copied().collect()).await;
    let why = |transaction: Option<Result<TransactionId, String>>| {
        match (transaction?, &unfinished) {
        (Err(why), _) => Some(why),
        (Ok(_), Err(error)) => Some(format!("it is not known whether its transaction has finished: {error}")),
        (Ok(id), Ok(unfinished)) => unfinished.contains(&id).then(|| {
            format!("transaction {} has a branch that has not ended, is in quarantine, or is newer than the log that was read", id.gid)
        }),
    }
    };
    transactions.into_iter().map(why).collect()
}

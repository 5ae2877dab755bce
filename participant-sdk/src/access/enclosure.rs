//! Tells which code runs inside a savepoint. Only that code may use the branch while the savepoint has the turn.

use pactum_core::id::TransactionId;

use super::RequestId;

tokio::task_local! {
    /// The savepoints around the code that runs now, outermost first.
    static AROUND: Vec<Enclosure>;
}

/// Names the request with which a savepoint holds its turn.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Enclosure {
    /// The address of the resource's registry.
    pub(super) registry: usize,
    pub(super) id: TransactionId,
    pub(super) request: RequestId,
}

impl Enclosure {
    /// Runs a future inside the savepoint.
    pub(crate) async fn around<F: Future>(self, work: F) -> F::Output {
        let mut all = AROUND.try_with(Vec::clone).unwrap_or_default();
        all.push(self);
        AROUND.scope(all, work).await
    }
}

/// How many savepoints of this transaction, in any database, are around the code that runs now.
pub(crate) fn depth(id: TransactionId) -> usize {
    AROUND.try_with(|all| all.iter().filter(|it| it.id == id).count()).unwrap_or(0)
}

/// The request of the innermost savepoint at this resource around the code that runs now.
pub(super) fn innermost(registry: usize, id: TransactionId) -> Option<RequestId> {
    AROUND
        .try_with(|all| Some(all.iter().rfind(|it| it.registry == registry && it.id == id)?.request))
        .ok()?
}

//! Examines the work of a transaction that must abort anyway. This shows whether a retry could succeed, and in which
//! database a statement has failed.

use std::sync::Arc;

use futures::future::BoxFuture;
use pactum_core::id::{ResourceName, TransactionId};
use pactum_core::vote::AbortReason;
use pactum_proto::v1::FailureKind;
use pactum_timers::sdk::CANCEL_PATIENCE;
use tokio::time::timeout;

use crate::context::access::registry::Registry;
use crate::context::calls::PostMortem;
use crate::participant::enlister::Enlister;
use crate::sql::database::{Finished, Local as _, SqlDatabase};

/// The work of one transaction in one database.
pub(super) struct FailedWork<D: SqlDatabase> {
    pub(super) resource: ResourceName,
    pub(super) registry: Arc<Registry<Finished<D>>>,
    pub(super) enlister: Enlister,
    pub(super) id: TransactionId,
}

impl<D: SqlDatabase> PostMortem for FailedWork<D> {
    fn has_failed(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some((place, mut work)) = self.registry.resume(self.id, |_| true) else {
                return self.registry.failure(self.id).is_some();
            };
            place.may_lose_work();

            // A failed local transaction answers every query with an error. No answer means that a statement still runs.
            matches!(timeout(CANCEL_PATIENCE.get(), work.local.isolation()).await, Ok(Err(_)))
        })
    }

    fn is_mysql(&self) -> bool {
        <D::Sqlx as sqlx::Database>::NAME == "MySQL"
    }

    fn count<'a>(&'a self, kind: FailureKind, reason: &'a AbortReason) -> BoxFuture<'a, ()> {
        Box::pin(self.enlister.note_failure(&self.resource, kind, reason))
    }
}

//! Tells the coordinators of branches that clients have committed alone, so that `pactum check` shows them.

use futures::future::BoxFuture;
use pactum::{Participant, TransactionId};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::database::Database;

/// The newest escape in one database.
#[derive(Debug, Default)]
pub(crate) struct Escapes(Mutex<Option<(TransactionId, Instant)>>);

impl Escapes {
    pub(crate) fn note(&self, id: TransactionId) {
        *self.0.lock() = Some((id, Instant::now()));
    }

    /// Call this again and again: a coordinator may have been away, and forgets the report in a restart.
    pub(crate) fn report(
        &self,
        database: &Database,
        participant: &Participant,
    ) -> Option<BoxFuture<'static, ()>> {
        let (id, at) = (*self.0.lock())?;
        Some(participant.report_escaped(pactum::Resource::name(database.resource()), id, at.elapsed()))
    }
}

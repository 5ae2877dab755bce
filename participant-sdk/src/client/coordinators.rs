//! Gives an application's coordinator connections to the code that *catches up*, which waits until other transactions'
//! commits are visible in a database. That code asks the coordinators whether those transactions are decided.

use std::time::Duration;

use futures::future::BoxFuture;
use pactum_core::id::{Cluster, TransactionId};

use super::{ClientState, Pactum};
use crate::error::Unreachable;
use crate::sql::waiting::coordinators::Coordinators;
use crate::transport::ask_any::Candidates;

impl ClientState {
    /// The connected coordinators in the order in which to ask about this transaction. The coordinator that owns it
    /// comes first.
    pub(super) fn candidates(&self, id: &TransactionId) -> Result<Candidates, Unreachable> {
        let connected = self.pipelines().iter().filter(|pipeline| pipeline.is_up()).count();
        let candidates: Candidates = (0..connected)
            .filter_map(|skipped| self.choose(id, skipped))
            .filter_map(|pipeline| Some((pipeline.address().to_owned(), pipeline.connection()?)))
            .collect();
        if candidates.is_empty() { Err(self.unreachable()) } else { Ok(candidates) }
    }
}

impl Coordinators for Pactum {
    fn cluster(&self) -> Option<Cluster> {
        Pactum::cluster(self)
    }

    fn patience(&self) -> Duration {
        Pactum::patience(self)
    }

    fn candidates(&self, id: &TransactionId) -> Result<Candidates, Unreachable> {
        self.shared.candidates(id)
    }

    fn stalled_by(&self, id: TransactionId) -> BoxFuture<'_, Option<String>> {
        Pactum::stalled_by(self, id)
    }
}

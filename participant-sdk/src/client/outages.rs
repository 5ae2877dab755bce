//! What an application knows of [outages](pactum_core::outage): whether all of its coordinators are down, and which
//! transactions are *stalled*.
//!
//! A transaction is stalled if it cannot end until a failed part is back, such as a database or the log. A part counts
//! as down only after the *patience*, the time for which requests wait out a short interruption.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pactum_core::id::{Gid, TransactionId};
use pactum_proto::limits::DECIDED_IDS_MAX;
use pactum_proto::v1;
use pactum_proto::v1::outages_service_client::OutagesServiceClient;
use pactum_timers::sdk::CATCH_UP_ANSWER;
use tokio::time::{Instant, timeout};

use super::pipeline::Pipeline;
use super::{ClientState, Pactum};

/// The stalled transactions, each with a sentence that names the failed part.
type Stalled = BTreeMap<Gid, String>;

#[doc(hidden)]
impl Pactum {
    /// Returns which of these prepared transactions are stalled, or `None` if no part is known to be down. This method
    /// serves the gateway, and is no part of the SDK's interface.
    pub fn stalled(&self, gids: Vec<Gid>) -> BoxFuture<'_, Option<Stalled>> {
        let up = self.shared.pipelines().iter().find(|pipeline| pipeline.is_up()).map(Arc::clone);
        Box::pin(self.shared.stalled(up, gids))
    }

    /// Describes the outage that stalls this transaction, if there is one. The coordinator that owns the transaction is
    /// asked if it is connected.
    pub fn stalled_by(&self, id: TransactionId) -> BoxFuture<'_, Option<String>> {
        Box::pin(self.shared.stalled_by(id))
    }

    /// How long requests wait for a part that has stopped answering, before they fail.
    pub fn patience(&self) -> Duration {
        self.shared.pipelines().iter().map(|pipeline| pipeline.patience()).max().unwrap_or_default()
    }
}

impl ClientState {
    /// The time until which requests wait for a coordinator. If the program has chosen a connect timeout, each request
    /// waits that long. Otherwise the wait counts from the loss of the last connection, so that later requests fail at
    /// once.
    pub(super) fn end_of_patience(&self) -> Instant {
        if self.is_timeout_chosen {
            return Instant::now() + self.connect_timeout;
        }
        self.pipelines().iter().map(|pipeline| pipeline.end_of_patience()).max().unwrap_or_else(Instant::now)
    }

    pub(super) async fn stalled_by(&self, id: TransactionId) -> Option<String> {
        self.stalled(self.choose(&id, 0), vec![id.gid]).await?.remove(&id.gid)
    }

    async fn stalled(&self, asked: Option<Arc<Pipeline>>, gids: Vec<Gid>) -> Option<Stalled> {
        let Some(pipeline) = asked else {
            let outage =
                (Instant::now() >= self.end_of_patience()).then(|| self.unreachable().to_string())?;
            return Some(gids.into_iter().map(|gid| (gid, outage.clone())).collect());
        };

        let gids = gids.iter().take(DECIDED_IDS_MAX).map(|gid| gid.as_uuid().as_bytes().to_vec()).collect();
        let mut client = OutagesServiceClient::new(pipeline.connection()?);
        let asking = Box::pin(client.get_stalled(v1::GetStalledRequest { gids }));
        let answer = timeout(CATCH_UP_ANSWER.get(), asking).await.ok()?.ok()?.into_inner();

        let read = |it: v1::StalledTransaction| Some((Gid::from_slice(&it.gid).ok()?, it.outage));
        answer.has_outages.then(|| answer.stalled.into_iter().filter_map(read).collect())
    }
}

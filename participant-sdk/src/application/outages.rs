//! What an application knows of [outages](pactum_core::outage): whether its coordinators are down, and which transactions wait
//! for a part that is.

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
use super::{Pactum, Shared};

/// Transactions that cannot end until a part is back, each with a sentence that names the part.
type Stalled = BTreeMap<Gid, String>;

#[doc(hidden)]
impl Pactum {
    /// The stalled ones of these prepared transactions. `None` if no part is known to be down. For the gateway; no part of the
    /// SDK's interface.
    pub fn stalled(&self, gids: Vec<Gid>) -> BoxFuture<'_, Option<Stalled>> {
        let up = self.shared.pipelines().iter().find(|pipeline| pipeline.is_up()).map(Arc::clone);
        Box::pin(self.shared.stalled(up, gids))
    }

    /// The outage that stalls one transaction. Its owner is asked if possible.
    pub fn stalled_by(&self, id: TransactionId) -> BoxFuture<'_, Option<String>> {
        Box::pin(self.shared.stalled_by(id))
    }

    /// How long an interruption is bridged.
    pub fn patience(&self) -> Duration {
        self.shared.pipelines().iter().map(|pipeline| pipeline.patience()).max().unwrap_or_default()
    }
}

impl Shared {
    /// Until when requests wait for a coordinator. That counts from the loss of the last one, and not from each request.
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
        let mut client =
            OutagesServiceClient::new(pipeline.connection().filter(|_| pipeline.knows_outages())?);
        let asking = Box::pin(client.get_stalled(v1::GetStalledRequest { gids }));
        let answer = timeout(CATCH_UP_ANSWER.get(), asking).await.ok()?.ok()?.into_inner();

        let read = |it: v1::StalledTransaction| Some((Gid::from_slice(&it.gid).ok()?, it.outage));
        answer.has_outages.then(|| answer.stalled.into_iter().filter_map(read).collect())
    }
}

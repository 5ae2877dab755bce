//! Asks the coordinators which transactions still have a branch that has not ended.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::{BoxFuture, try_join_all};
use pactum_core::id::TransactionId;
use pactum_proto::limits::BATCH_MESSAGES_MAX;
use pactum_proto::v1;
use pactum_proto::v1::relays_service_client::RelaysServiceClient;
use pactum_timers::sdk::UNFINISHED_ANSWER;

use super::{ClientState, Pactum};
use crate::error::Unreachable;
use crate::transport::ask_any::{ask_any, malformed};

impl Pactum {
    /// Returns those of these transactions that may have a branch that has not ended. Ask only about transactions of this
    /// [cluster](Self::cluster) of which you have seen one branch committed. The changes of all others are then visible in
    /// all of their databases. A relay asks this before it sends a message.
    ///
    /// # Errors
    /// No coordinator has answered. You can ask again.
    pub async fn unfinished(
        &self,
        ids: &BTreeSet<TransactionId>,
    ) -> Result<BTreeSet<TransactionId>, Unreachable> {
        unfinished(&self.shared, ids).await
    }
}

pub(super) fn unfinished<'a>(
    shared: &'a ClientState,
    ids: &'a BTreeSet<TransactionId>,
) -> BoxFuture<'a, Result<BTreeSet<TransactionId>, Unreachable>> {
    Box::pin(async move {
        // An owner answers from memory.
        let mut questions = BTreeMap::<Arc<str>, Vec<TransactionId>>::new();
        let mut chosen = BTreeMap::new();
        for id in ids {
            let choose = || shared.choose(id, 0).map(|pipeline| Arc::from(pipeline.address()));
            let address = chosen.entry(id.incarnation).or_insert_with(choose).clone();
            questions.entry(address.ok_or_else(|| shared.unreachable())?).or_default().push(*id);
        }
        let parts = questions.values().flat_map(|ids| ids.chunks(BATCH_MESSAGES_MAX));
        let asked: Vec<_> = parts.map(|ids| ask(shared, ids)).collect();
        Ok(try_join_all(asked).await?.into_iter().flatten().collect())
    })
}

async fn ask(shared: &ClientState, ids: &[TransactionId]) -> Result<Vec<TransactionId>, Unreachable> {
    let call = |connection| {
        let request = v1::GetUnfinishedRequest { ids: ids.iter().copied().map(Into::into).collect() };
        async { RelaysServiceClient::new(connection).get_unfinished(request).await }
    };
    let answer = ask_any(shared.candidates(&ids[0])?, UNFINISHED_ANSWER.get(), call).await?;
    answer.ids.into_iter().map(|id| id.try_into().map_err(malformed)).collect()
}

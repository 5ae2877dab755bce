//! Asks the coordinators which transactions still have a branch that has not ended.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::{BoxFuture, try_join_all};
use pactum_core::id::TransactionId;
use pactum_proto::limits::BATCH_MESSAGES_MAX;
use pactum_proto::v1;
use pactum_proto::v1::relays_service_client::RelaysServiceClient;
use pactum_timers::sdk::UNFINISHED_ANSWER;
use tokio::time::timeout;

use super::pipeline::Pipeline;
use super::{Pactum, Shared};
use crate::error::Unreachable;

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

fn unfinished<'a>(
    shared: &'a Shared,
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
        let asked: Vec<_> = parts.map(|ids| ask_any(shared, ids)).collect();
        Ok(try_join_all(asked).await?.into_iter().flatten().collect())
    })
}

/// Asks the owner of the first, and then the other coordinators.
async fn ask_any(shared: &Shared, ids: &[TransactionId]) -> Result<Vec<TransactionId>, Unreachable> {
    let connected = shared.pipelines().iter().filter(|pipeline| pipeline.is_up()).count();
    let mut problems = Vec::new();
    for silent in 0..connected {
        let Some(pipeline) = shared.choose(&ids[0], silent) else { break };
        match timeout(UNFINISHED_ANSWER.get(), ask(&pipeline, ids)).await {
            Ok(Ok(unfinished)) => return Ok(unfinished),
            Ok(Err(problem)) => problems.push(format!("{}: {problem}", pipeline.address())),
            Err(_) => problems.push(format!("{}: it did not answer in time", pipeline.address())),
        }
    }
    Err(if problems.is_empty() { shared.unreachable() } else { Unreachable { problems } })
}

async fn ask(pipeline: &Pipeline, ids: &[TransactionId]) -> Result<Vec<TransactionId>, String> {
    let mut client = RelaysServiceClient::new(pipeline.connection().ok_or("it is not connected")?);
    let request = v1::GetUnfinishedRequest { ids: ids.iter().copied().map(Into::into).collect() };
    let answer = client.get_unfinished(request).await.map_err(|status| {
        let is_old = status.code() == tonic::Code::Unimplemented;
        String::from(if is_old { "its version is too old for relays: upgrade it" } else { status.message() })
    })?;
    let ids = answer.into_inner().ids.into_iter().map(TransactionId::try_from);
    ids.collect::<Result<_, _>>().map_err(|error| format!("its answer is malformed: {error}"))
}

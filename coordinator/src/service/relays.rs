//! The service for relays: which transactions may have a branch that has not ended.
//!
//! An owner keeps a transaction open until all of its branches have ended. Other coordinators ask the log.

use std::collections::BTreeSet;
use std::sync::Arc;

use pactum_core::id::TransactionId;
use pactum_proto::limits::BATCH_MESSAGES_MAX;
use pactum_proto::v1;
use pactum_proto::v1::relays_service_server::RelaysService;
use tonic::{Request, Response, Status};

use crate::decision_log::causes::chain;
use crate::decision_log::{DecisionLog, unfinished_of};
use crate::error::ServiceError;
use crate::lifecycle::Lifecycle;
use crate::shard::{Inspect, Selection, Shards};

#[derive(Debug)]
pub(crate) struct Relays {
    pub(crate) shards: Arc<Shards>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) log: Arc<dyn DecisionLog>,
}

#[tonic::async_trait]
impl RelaysService for Relays {
    async fn get_unfinished(
        &self,
        request: Request<v1::GetUnfinishedRequest>,
    ) -> Result<Response<v1::GetUnfinishedResponse>, Status> {
        let unfinished = self.unfinished(request.into_inner().ids).await?;
        Ok(Response::new(v1::GetUnfinishedResponse { ids: unfinished.into_iter().map(Into::into).collect() }))
    }
}

impl Relays {
    async fn unfinished(&self, ids: Vec<v1::TransactionId>) -> Result<BTreeSet<TransactionId>, ServiceError> {
        self.lifecycle.serves()?;
        if ids.len() > BATCH_MESSAGES_MAX {
            return Err(ServiceError::malformed("ids", format!("there are more than {BATCH_MESSAGES_MAX}")));
        }
        let mut ids = ids.into_iter().map(TransactionId::try_from).collect::<Result<BTreeSet<_>, _>>()?;
        let these = Selection::These(ids.iter().map(|id| id.gid).collect());
        let open = self.shards.inspect(|reply| Inspect::Transactions(these.clone(), reply)).await?;
        let mut unfinished: BTreeSet<_> =
            open.iter().flatten().filter_map(|view| ids.take(&view.id)).collect();
        // Read after the shards: when an incarnation has ended, they may drop its transactions.
        let own = self.lifecycle.own();
        ids.retain(|id| Some(id.incarnation) != own);
        let stored = unfinished_of(&*self.log, &ids).await;
        unfinished.extend(stored.map_err(|error| ServiceError::LogFailed { why: chain(&error) })?);
        Ok(unfinished)
    }
}

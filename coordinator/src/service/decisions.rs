//! The service for the [waiting rule](pactum_core::catch_up): which transactions have a commit.

use std::collections::BTreeMap;
use std::sync::Arc;

use pactum_core::catch_up::standing_in;
use pactum_core::id::TransactionId;
use pactum_core::outcome::LookUpResult;
use pactum_core::snapshot::Standing;
use pactum_proto::limits::DECIDED_IDS_MAX;
use pactum_proto::v1;
use pactum_proto::v1::decisions_service_server::DecisionsService;
use tonic::{Request, Response, Status};

use crate::decision_log::DecisionLog;
use crate::decision_log::causes::chain;
use crate::error::ServiceError;
use crate::lifecycle::Lifecycle;
use crate::shard::{Inspect, Selection, Shards};

#[derive(Debug)]
pub(crate) struct Decisions {
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) shards: Arc<Shards>,
    pub(crate) log: Arc<dyn DecisionLog>,
}

#[tonic::async_trait]
impl DecisionsService for Decisions {
    async fn get_decided(
        &self,
        request: Request<v1::GetDecidedRequest>,
    ) -> Result<Response<v1::GetDecidedResponse>, Status> {
        tokio::select! {
            biased;
            outage = self.lifecycle.outages.log_is_down() => Err(ServiceError::LogDown(outage).into()),
            decided = self.decided(request.into_inner()) => Ok(Response::new(decided?)),
        }
    }
}

impl Decisions {
    async fn decided(&self, request: v1::GetDecidedRequest) -> Result<v1::GetDecidedResponse, ServiceError> {
        self.lifecycle.serves()?;
        if request.ids.len() > DECIDED_IDS_MAX {
            return Err(ServiceError::malformed("ids", format!("there are more than {DECIDED_IDS_MAX}")));
        }
        let ids = request.ids.into_iter().map(TransactionId::try_from).collect::<Result<Vec<_>, _>>()?;
        let standings = self.standings(&ids).await?;
        let (mut committed, mut unclear) = (Vec::new(), Vec::new());
        for id in ids {
            match standings.get(&id) {
                Some(Standing::Committed) => committed.push(id),
                Some(Standing::NotCommitted) => {}
                Some(Standing::Unclear) | None => unclear.push(id.into()),
            }
        }
        // Only commits are looked up. On several servers, a look-up would settle a transaction that is unclear.
        let mut records = Vec::new().into_iter();
        if request.with_branches && !committed.is_empty() {
            records = self.log.look_up_owned(&committed).await.unwrap_or_default().into_iter();
        }
        let describe = |id: TransactionId| v1::DecidedTransaction {
            id: Some(id.into()),
            branches: branches(records.next()),
        };
        Ok(v1::GetDecidedResponse { committed: committed.into_iter().map(describe).collect(), unclear })
    }

    /// Asks the log only about the transactions whose standing this coordinator does not know.
    async fn standings(
        &self,
        ids: &[TransactionId],
    ) -> Result<BTreeMap<TransactionId, Standing>, ServiceError> {
        let these = Selection::These(ids.iter().map(|id| id.gid).collect());
        let open = self.shards.inspect(|reply| Inspect::Transactions(these.clone(), reply)).await?;
        let mut standings: BTreeMap<_, _> =
            open.iter().flatten().filter_map(|view| Some((view.id, standing_in(view.phase)?))).collect();

        let others: Vec<_> = ids.iter().copied().filter(|id| !standings.contains_key(id)).collect();
        if !others.is_empty() {
            let found = self.log.standings(&others).await;
            let found = found.map_err(|error| ServiceError::LogFailed { why: chain(&error) })?;
            standings.extend(others.into_iter().zip(found));
        }
        Ok(standings)
    }
}

fn branches(found: Option<LookUpResult>) -> Vec<v1::Branch> {
    let Some(LookUpResult::Stands(record)) = found else { return Vec::new() };
    record.branches.iter().map(|decided| decided.branch.clone().into()).collect()
}

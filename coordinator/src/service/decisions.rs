//! The service for the [waiting rule](pactum_core::catch_up): which transactions have a commit.

use std::sync::Arc;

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

#[derive(Debug)]
pub(crate) struct Decisions {
    pub(crate) lifecycle: Arc<Lifecycle>,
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
        let standings = self.log.standings(&ids).await;
        let mut standings =
            standings.map_err(|error| ServiceError::LogFailed { why: chain(&error) })?.into_iter();
        let (mut committed, mut unclear) = (Vec::new(), Vec::new());
        for id in ids {
            match standings.next() {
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
}

fn branches(found: Option<LookUpResult>) -> Vec<v1::Branch> {
    let Some(LookUpResult::Stands(record)) = found else { return Vec::new() };
    record.branches.iter().map(|decided| decided.branch.clone().into()).collect()
}

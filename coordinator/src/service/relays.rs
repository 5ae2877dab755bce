//! Which transactions may have a branch that has not ended: for relays, and for participants that want to delete evidence.
//!
//! An owner keeps a transaction open until all of its branches have ended. Other coordinators ask the log.

use std::collections::BTreeSet;
use std::sync::Arc;

use pactum_core::coordinator::Event;
use pactum_core::id::{BranchId, ResourceName, TransactionId};
use pactum_core::vote::AbortReason;
use pactum_proto::limits::BATCH_MESSAGES_MAX;
use pactum_proto::v1;
use pactum_proto::v1::evidence_service_server::EvidenceService;
use pactum_proto::v1::relays_service_server::RelaysService;
use tonic::{Request, Response, Status};

use super::latest_commits::LatestCommits;
use crate::access::caller::Caller;
use crate::decision_log::causes::chain;
use crate::decision_log::{DecisionLog, unfinished_of};
use crate::error::ServiceError;
use crate::lifecycle::Lifecycle;
use crate::shard::{Inspect, Selection, Shards};

#[derive(Clone, Debug)]
pub(crate) struct Relays {
    pub(crate) shards: Arc<Shards>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) log: Arc<dyn DecisionLog>,
    pub(crate) latest: LatestCommits,
}

#[tonic::async_trait]
impl RelaysService for Relays {
    async fn get_unfinished(
        &self,
        request: Request<v1::GetUnfinishedRequest>,
    ) -> Result<Response<v1::GetUnfinishedResponse>, Status> {
        let unfinished = self.unfinished(request.into_inner().ids, Proof::OwnerOrLog).await?;
        Ok(Response::new(v1::GetUnfinishedResponse { ids: unfinished.into_iter().map(Into::into).collect() }))
    }
}

#[tonic::async_trait]
impl EvidenceService for Relays {
    async fn get_needed(
        &self,
        request: Request<v1::GetNeededRequest>,
    ) -> Result<Response<v1::GetNeededResponse>, Status> {
        let needed = self.unfinished(request.into_inner().ids, Proof::Log).await?;
        Ok(Response::new(v1::GetNeededResponse { ids: needed.into_iter().map(Into::into).collect() }))
    }

    async fn get_latest_commits(
        &self,
        request: Request<v1::GetLatestCommitsRequest>,
    ) -> Result<Response<v1::GetLatestCommitsResponse>, Status> {
        let resource = own_resource(&request, &request.get_ref().resource)?;
        let branches = self
            .latest
            .of(&*self.log, &resource)
            .await
            .map_err(|error| ServiceError::LogFailed { why: chain(&error) })?;
        Ok(Response::new(v1::GetLatestCommitsResponse { branches }))
    }

    async fn report_lost_locks(
        &self,
        request: Request<v1::ReportLostLocksRequest>,
    ) -> Result<Response<v1::ReportLostLocksResponse>, Status> {
        let resource = own_resource(&request, &request.get_ref().resource)?;
        let branches = request.into_inner().branches;
        check_count("branches", branches.len())?;
        let reason = AbortReason::lost_locks(&resource, "has restarted");
        for v1::NamedBranch { id, branch } in branches {
            let gid = TransactionId::try_from(id.unwrap_or_default()).map_err(ServiceError::from)?.gid;
            // A shard handles this before any vote that it gets later.
            self.shards.tell(
                gid,
                Event::DeadlockFound { gid, branch: BranchId::new(branch), reason: reason.clone() },
            );
        }
        Ok(Response::new(v1::ReportLostLocksResponse {}))
    }
}

/// Reads the name of a resource for which the caller must be a participant.
fn own_resource<T>(request: &Request<T>, name: &str) -> Result<ResourceName, Status> {
    let resource =
        ResourceName::new(name).map_err(|error| ServiceError::malformed("resource", error.to_string()))?;
    request.extensions().get::<Caller>().map_or(Ok(()), |caller| caller.speaks_for([&resource]))?;
    Ok(resource)
}

fn check_count(field: &'static str, count: usize) -> Result<(), ServiceError> {
    if count > BATCH_MESSAGES_MAX {
        return Err(ServiceError::malformed(field, format!("there are more than {BATCH_MESSAGES_MAX}")));
    }
    Ok(())
}

/// Who must know that a transaction has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Proof {
    OwnerOrLog,
    /// Until the log knows it, a takeover sends the commits again.
    Log,
}

impl Relays {
    async fn unfinished(
        &self,
        ids: Vec<v1::TransactionId>,
        proof: Proof,
    ) -> Result<BTreeSet<TransactionId>, ServiceError> {
        self.lifecycle.serves()?;
        check_count("ids", ids.len())?;
        let mut ids = ids.into_iter().map(TransactionId::try_from).collect::<Result<BTreeSet<_>, _>>()?;
        let these = Selection::These(ids.iter().map(|id| id.gid).collect());
        let open = self.shards.inspect(|reply| Inspect::Transactions(these.clone(), reply)).await?;
        let mut unfinished: BTreeSet<_> =
            open.iter().flatten().filter_map(|view| ids.take(&view.id)).collect();
        // Read after the shards: when an incarnation has ended, they may drop its transactions.
        let own = self.lifecycle.own().filter(|_| proof == Proof::OwnerOrLog);
        ids.retain(|id| Some(id.incarnation) != own);
        let stored = unfinished_of(&*self.log, &ids).await;
        unfinished.extend(stored.map_err(|error| ServiceError::LogFailed { why: chain(&error) })?);
        Ok(unfinished)
    }
}

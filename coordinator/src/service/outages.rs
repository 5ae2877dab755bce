//! The gRPC service through which participants report outages, and applications ask which transactions an outage has
//! stalled.

use std::collections::BTreeSet;

use pactum_core::id::{Gid, InstanceId, ResourceName};
use pactum_proto::limits::{DECIDED_IDS_MAX, MESSAGE_BYTES_MAX};
use pactum_proto::v1;
use pactum_proto::v1::outages_service_server::OutagesService;
use tonic::{Request, Response, Status};

use crate::access::caller::Caller;
use crate::error::ServiceError;
use crate::stalls::Stalls;

#[tonic::async_trait]
impl OutagesService for Stalls {
    async fn report_outage(
        &self,
        request: Request<v1::ReportOutageRequest>,
    ) -> Result<Response<v1::ReportOutageResponse>, Status> {
        let (_, extensions, request) = request.into_parts();
        let instance = InstanceId::from_slice(&request.instance)
            .map_err(|error| ServiceError::malformed("instance", error.to_string()))?;
        let resource = ResourceName::new(&request.resource)
            .map_err(|error| ServiceError::malformed("resource", error.to_string()))?;
        extensions.get::<Caller>().map_or(Ok(()), |caller| caller.speaks_for([&resource]))?;

        let problem = &request.problem[..request.problem.floor_char_boundary(MESSAGE_BYTES_MAX)];
        let problem = (!problem.is_empty()).then(|| problem.replace(char::is_control, " "));
        self.lifecycle.outages.reported(resource, instance, problem.as_deref());
        Ok(Response::new(v1::ReportOutageResponse {}))
    }

    async fn get_stalled(
        &self,
        request: Request<v1::GetStalledRequest>,
    ) -> Result<Response<v1::GetStalledResponse>, Status> {
        let gids = request.into_inner().gids;
        if gids.len() > DECIDED_IDS_MAX {
            return Err(
                ServiceError::malformed("gids", format!("there are more than {DECIDED_IDS_MAX}")).into()
            );
        }
        let gids: Result<BTreeSet<_>, _> = gids.iter().map(|gid| Gid::from_slice(gid)).collect();
        let gids = gids.map_err(|error| ServiceError::malformed("gids", error.to_string()))?;

        let stalled = self.among(gids).await.into_iter().map(|(gid, outage)| v1::StalledTransaction {
            gid: gid.as_uuid().as_bytes().to_vec(),
            outage: outage.to_string(),
        });
        Ok(Response::new(v1::GetStalledResponse {
            stalled: stalled.collect(),
            has_outages: self.has_outages(),
        }))
    }
}

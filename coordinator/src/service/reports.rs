//! The service at which participants report problems of their databases.

use std::collections::BTreeMap;
use std::sync::Arc;

use pactum_core::id::{InstanceId, ResourceName};
use pactum_core::spelling::read_reason;
use pactum_core::vote::AbortKind;
use pactum_proto::limits::MESSAGE_BYTES_MAX;
use pactum_proto::v1::reports_service_server::ReportsService;
use pactum_proto::v1::{self, FailureKind};
use tonic::{Request, Response, Status};

use crate::access::caller::Caller;
use crate::error::ServiceError;
use crate::lifecycle::Lifecycle;
use crate::metrics::{Metrics, not_ready};
use crate::registry::Registry;

const PROBLEMS_MAX: usize = 64;

#[derive(Debug)]
pub(crate) struct Reports {
    pub(crate) registry: Arc<Registry>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) metrics: Metrics,
}

#[tonic::async_trait]
impl ReportsService for Reports {
    async fn report(
        &self,
        request: Request<v1::ReportRequest>,
    ) -> Result<Response<v1::ReportResponse>, Status> {
        let (_, extensions, request) = request.into_parts();
        let instance = InstanceId::from_slice(&request.instance)
            .map_err(|error| ServiceError::malformed("instance", error.to_string()))?;
        let problems = by_resource(request.problems).ok_or_else(|| {
            ServiceError::malformed("problems", "each needs one resource, and must keep the limits")
        })?;
        extensions.get::<Caller>().map_or(Ok(()), |caller| caller.speaks_for(problems.keys()))?;
        for (resource, problems) in problems {
            let mut present = Vec::new();
            for one in problems {
                if one.id.is_some() {
                    self.registry.incidents.reported(&resource, &one);
                } else if let Some(kind) = failure_kind(&one) {
                    let reason = read_reason(AbortKind::LocalFailure, &one.text);
                    self.metrics.failures().reported(
                        kind,
                        &reason,
                        &self.metrics.of_resource(resource.as_str()),
                    );
                } else {
                    present.push(one);
                }
            }
            if !present.is_empty() {
                let is_attached = self.registry.sessions().of_instance(instance, &resource).is_some();
                if !is_attached {
                    self.lifecycle.outages.may_be_absent(&resource);
                }
                self.registry.reported.keep(resource, instance, is_attached, present);
            }
        }
        Ok(Response::new(v1::ReportResponse { not_ready: not_ready(&self.lifecycle) }))
    }
}

fn failure_kind(one: &v1::Waiting) -> Option<FailureKind> {
    FailureKind::try_from(one.kind).ok().filter(|kind| *kind != FailureKind::Unspecified)
}

/// Leaves out the kinds of later versions. People read the texts, so these lose their control characters.
fn by_resource(problems: Vec<v1::Waiting>) -> Option<BTreeMap<ResourceName, Vec<v1::Waiting>>> {
    let plain = |text: &str| (text.len() <= MESSAGE_BYTES_MAX).then(|| text.replace(char::is_control, " "));
    let mut all = (problems.len() <= PROBLEMS_MAX).then(BTreeMap::<_, Vec<_>>::new)?;
    for one in problems {
        let [resource] = &one.resources[..] else { return None };
        let is_problem =
            v1::ReportKind::try_from(one.kind).is_ok_and(|kind| kind != v1::ReportKind::Unspecified);
        if is_problem || failure_kind(&one).is_some() {
            all.entry(ResourceName::new(resource).ok()?).or_default().push(v1::Waiting {
                concern: one.concern().into(),
                count: one.count.min(u32::MAX.into()),
                text: plain(&one.text)?,
                next: plain(&one.next)?,
                cluster: String::new(),
                ..one
            });
        }
    }
    Some(all)
}

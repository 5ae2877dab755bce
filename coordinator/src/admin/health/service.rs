//! The service that shows the [problems](crate::admin::health) of the cluster, and acts on them.

use pactum_proto::v1;
use pactum_proto::v1::problems_service_server::ProblemsService;
use tonic::{Request, Response, Status};

use crate::admin::Admin;

#[tonic::async_trait]
impl ProblemsService for Admin {
    async fn get_overview(
        &self,
        request: Request<v1::GetOverviewRequest>,
    ) -> Result<Response<v1::GetOverviewResponse>, Status> {
        let overview = self.overview(request.into_inner()).await;
        Ok(Response::new(v1::GetOverviewResponse::clone(&overview)))
    }

    async fn plan_problem_act(
        &self,
        request: Request<v1::PlanProblemActRequest>,
    ) -> Result<Response<v1::PlanProblemActResponse>, Status> {
        Ok(Response::new(self.planned_for_problem(request.into_inner()).await?))
    }

    async fn perform_problem_act(
        &self,
        request: Request<v1::PerformProblemActRequest>,
    ) -> Result<Response<v1::PerformProblemActResponse>, Status> {
        Ok(Response::new(self.performed_for_problem(request).await?))
    }
}

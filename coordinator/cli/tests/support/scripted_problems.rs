//! A mock of the coordinator's gRPC service `ProblemsService`. The mock always lists the same problems, and records the
//! actions that the command under test asks it to perform.

use std::sync::{Arc, Mutex};

use pactum_proto::v1;
use pactum_proto::v1::problems_service_server::ProblemsService;
use tonic::{Request, Response, Status};

use super::samples;
use super::scripted::Seen;

pub(super) struct ScriptedProblems {
    pub(super) seen: Arc<Mutex<Seen>>,
    pub(super) overview: v1::GetOverviewResponse,
}

#[tonic::async_trait]
impl ProblemsService for ScriptedProblems {
    async fn get_overview(
        &self,
        request: Request<v1::GetOverviewRequest>,
    ) -> Result<Response<v1::GetOverviewResponse>, Status> {
        let token = request.metadata().get("authorization").map(|token| token.to_str().unwrap().to_owned());
        self.seen.lock().unwrap().authorization.push(token);
        Ok(Response::new(self.overview.clone()))
    }

    async fn plan_problem_act(
        &self,
        _: Request<v1::PlanProblemActRequest>,
    ) -> Result<Response<v1::PlanProblemActResponse>, Status> {
        let plan = v1::Plan { act: None, transaction: None, ..samples::plan() };
        Ok(Response::new(v1::PlanProblemActResponse { plan: Some(plan) }))
    }

    async fn perform_problem_act(
        &self,
        request: Request<v1::PerformProblemActRequest>,
    ) -> Result<Response<v1::PerformProblemActResponse>, Status> {
        self.seen.lock().unwrap().problem_acts.push(request.into_inner());
        Ok(Response::new(v1::PerformProblemActResponse {
            summary: "done as planned".into(),
            audit_number: 12,
        }))
    }
}

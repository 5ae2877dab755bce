//! The calls that plan and perform an act. An *act* is a change that an operator makes, such as aborting a transaction.

use pactum_proto::v1;

use super::who;
use crate::admin::{Admin, Effect};
use crate::exit::Exit;
use crate::failure::Failure;

/// An operator's act, together with its target.
#[derive(Clone, Debug)]
pub(crate) enum Subject {
    /// An act on one transaction, one participant, or one incarnation (a run of a coordinator process).
    Single(v1::act::Act),
    /// An action on all transactions that the problem `id` affects.
    Problem { id: String, action: &'static str },
}

impl From<v1::act::Act> for Subject {
    fn from(act: v1::act::Act) -> Self {
        Self::Single(act)
    }
}

impl Subject {
    /// The act's name, such as `retry`.
    pub(super) fn name(&self) -> &'static str {
        use v1::act::Act;
        match self {
            Self::Single(Act::Retry(_)) => "retry",
            Self::Single(Act::Resolve(_)) => "resolve",
            Self::Single(Act::Overrule(_)) => "overrule",
            Self::Single(Act::Forget(_)) => "forget",
            Self::Single(Act::Release(_)) => "release",
            Self::Single(Act::Drain(_)) => "drain",
            Self::Single(Act::Resume(_)) => "resume",
            Self::Problem { action, .. } => action,
        }
    }

    pub(super) async fn plan(&self, admin: &Admin) -> Result<v1::Plan, Failure> {
        let plan = match self.clone() {
            Self::Single(act) => {
                let request = v1::PlanActRequest { act: Some(v1::Act { act: Some(act) }) };
                admin.call(Effect::None, admin.client.clone().plan_act(request)).await?.plan
            }
            Self::Problem { id, action } => {
                let request = v1::PlanProblemActRequest { problem: id, action: action.to_owned() };
                admin.call(Effect::None, admin.problems_client().plan_problem_act(request)).await?.plan
            }
        };
        plan.ok_or_else(|| Failure::new(Exit::Failed, "the server answered without a plan"))
    }

    pub(super) async fn perform(
        &self,
        admin: &Admin,
        planned: v1::Plan,
        reason: String,
    ) -> Result<v1::PerformActResponse, Failure> {
        let (plan_hash, who) = (planned.hash, who());
        match self.clone() {
            Self::Single(act) => {
                // Send the act as the plan states it, because the coordinator has replaced abbreviated ids in the plan
                // by complete ones.
                let act = Some(planned.act.unwrap_or(v1::Act { act: Some(act) }));
                let request = v1::PerformActRequest { act, plan_hash, reason, who };
                admin.call(Effect::Change, admin.client.clone().perform_act(request)).await
            }
            Self::Problem { id, action } => {
                let action = action.to_owned();
                let request = v1::PerformProblemActRequest { problem: id, action, plan_hash, reason, who };
                let v1::PerformProblemActResponse { summary, audit_number } =
                    admin.call(Effect::Change, admin.problems_client().perform_problem_act(request)).await?;
                Ok(v1::PerformActResponse { summary, audit_number, transaction: None })
            }
        }
    }
}

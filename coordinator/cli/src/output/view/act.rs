//! The plan and the result of an act.

use pactum_documents::TransactionView;
use pactum_documents::fields::{branch_outcome, text};
use pactum_proto::v1;
use serde::Serialize;

/// What an act would do now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct PlanView {
    /// `retry`, `resolve`, `overrule`, `unblock`, `forget`, `release`, `drain` or `resume`. For a problem, one of its actions.
    pub(crate) act: String,
    pub(crate) title: String,
    pub(crate) facts: Vec<String>,
    pub(crate) steps: Vec<String>,
    /// What may be lost. Null if nothing.
    pub(crate) risk: Option<String>,
    /// The heuristic outcome that the act would leave: `heuristic_...`, or null.
    pub(crate) heuristic: Option<String>,
    /// Why the act would be refused. Null if it would not be.
    pub(crate) refusal: Option<RefusalView>,
    pub(crate) hash: String,
    pub(crate) command: String,
    /// The word that the operator types to confirm.
    pub(crate) confirmation: String,
    /// Null if the act does not concern a transaction.
    pub(crate) transaction: Option<TransactionView>,
}

/// Why an act would be refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct RefusalView {
    pub(crate) message: String,
    pub(crate) reason: String,
    /// `PACTUM-nnnn`.
    pub(crate) code: String,
}

/// The result of an act.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct ActView {
    /// As in the plan.
    pub(crate) act: String,
    pub(crate) summary: String,
    /// The number of the audit entry with the result.
    pub(crate) audit_number: u64,
    pub(crate) plan_hash: String,
    pub(crate) transaction: Option<TransactionView>,
}

impl PlanView {
    /// Converts the plan of the act named `act`.
    pub(crate) fn new(act: &str, from: v1::Plan) -> Self {
        Self {
            act: act.to_owned(),
            title: from.title,
            facts: from.facts,
            steps: from.steps,
            risk: text(from.risk),
            heuristic: branch_outcome(from.heuristic),
            refusal: from.refusal.map(|refusal| RefusalView {
                message: refusal.message,
                reason: refusal.reason,
                code: refusal.pactum_code,
            }),
            hash: from.hash,
            command: from.command,
            confirmation: from.confirmation,
            transaction: from.transaction.map(Into::into),
        }
    }
}

impl ActView {
    /// Converts the result of the act named `act`.
    pub(crate) fn new(act: &str, plan_hash: &str, from: v1::PerformActResponse) -> Self {
        Self {
            act: act.to_owned(),
            summary: from.summary,
            audit_number: from.audit_number,
            plan_hash: plan_hash.to_owned(),
            transaction: from.transaction.map(Into::into),
        }
    }
}

//! Functions that build ids, protocol messages and log records for the coordinator's tests.
//!
//! A *gid* is a transaction's UUID. An *incarnation* is one run of a coordinator process, and *owns* the transactions
//! that began there. An *execution* is one run of a branch's work, and a yes vote names it in its *evidence*.

use std::sync::Arc;

use pactum_core::id::{Branch, BranchId, Incarnation, InstanceId, ResourceName, TransactionId};
use pactum_core::outcome::{DecidedBranch, Decision, DecisionRecord};
use pactum_core::vote::Evidence;
use pactum_proto::v1;
use pactum_proto::v1::participant_message::Message as Up;
use pactum_proto::v1::vote::Vote;
use uuid::Uuid;

/// Formats a gid as 32 hexadecimal digits.
pub fn hex(gid: &[u8]) -> String {
    Uuid::from_slice(gid).unwrap().simple().to_string()
}

/// Returns a new transaction id that is owned by the incarnation `owner`.
pub fn owned_by(owner: Incarnation) -> v1::TransactionId {
    v1::TransactionId {
        incarnation: owner.as_uuid().as_bytes().to_vec(),
        gid: Uuid::now_v7().as_bytes().to_vec(),
    }
}

/// The incarnation that owns a transaction.
pub fn owner_of(id: &v1::TransactionId) -> Incarnation {
    Incarnation::from_slice(&id.incarnation).unwrap()
}

/// Builds the evidence for a yes vote, with this execution id and arbitrary other content.
pub fn evidence(execution: &str) -> v1::Evidence {
    v1::Evidence { execution: execution.to_owned(), anchor: "here".to_owned() }
}

/// Builds a yes vote whose execution id is "1".
pub fn yes() -> Vote {
    Vote::Commit(evidence("1"))
}

/// Builds a no vote that gives `message` as its reason.
pub fn no(message: &str) -> Vote {
    Vote::Abort(v1::AbortReason {
        kind: v1::AbortKind::VotedNo.into(),
        message: message.to_owned(),
        ..v1::AbortReason::default()
    })
}

pub fn vote(id: &v1::TransactionId, branch: &v1::Branch, vote: Vote) -> Up {
    Up::Vote(v1::Vote { id: Some(id.clone()), branch: Some(branch.clone()), vote: Some(vote) })
}

pub fn finished(id: &v1::TransactionId, branch: &v1::Branch, outcome: v1::BranchOutcome) -> Up {
    Up::Finished(v1::Finished { id: Some(id.clone()), branch: Some(branch.clone()), outcome: outcome.into() })
}

/// Builds a request to run the operation `debit`, with an empty payload, in this branch at this resource.
pub fn operation(branch: u64, resource: &str) -> v1::Operation {
    v1::Operation { branch, resource: resource.to_owned(), name: "debit".to_owned(), payload: Vec::new() }
}

/// Builds the request for a one-shot transaction with these operations and the default timeout.
pub fn one_shot(id: &v1::TransactionId, operations: Vec<v1::Operation>) -> v1::SubmitRequest {
    v1::SubmitRequest { id: Some(id.clone()), operations, ..v1::SubmitRequest::default() }
}

/// Builds a branch with the number 1 at this resource, in the form that the decision log stores.
pub fn stored_branch(resource: &str) -> Branch {
    let (resource, instance) =
        (ResourceName::new(resource).unwrap(), InstanceId::from_uuid(Uuid::from_u128(7)));
    Branch { id: BranchId::new(1), resource, instance, marker: false }
}

/// Builds the log record of a committed transaction. Its only branch is the [`stored_branch`], with the execution id
/// "1".
pub fn decided_commit(id: TransactionId, resource: &str) -> DecisionRecord {
    let branches =
        Arc::new([DecidedBranch { branch: stored_branch(resource), evidence: Evidence::new("1", "here") }]);
    DecisionRecord { id, decision: Decision::Commit, reason: None, branches, details: Arc::default() }
}

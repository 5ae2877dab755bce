//! The ids, messages and log records that tests build.

use std::sync::Arc;

use pactum_core::id::{Branch, BranchId, Incarnation, InstanceId, ResourceName, TransactionId};
use pactum_core::outcome::{DecidedBranch, Decision, DecisionRecord};
use pactum_core::vote::Evidence;
use pactum_proto::v1;
use pactum_proto::v1::participant_message::Message as Up;
use pactum_proto::v1::vote::Vote;
use uuid::Uuid;

/// A gid as 32 hexadecimal digits.
pub fn hex(gid: &[u8]) -> String {
    Uuid::from_slice(gid).unwrap().simple().to_string()
}

/// The id of a new transaction of this incarnation.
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

/// Evidence of this execution.
pub fn evidence(execution: &str) -> v1::Evidence {
    v1::Evidence { execution: execution.to_owned(), anchor: "here".to_owned() }
}

/// A vote to commit execution 1.
pub fn yes() -> Vote {
    Vote::Commit(evidence("1"))
}

/// A vote to abort, with this reason.
pub fn no(message: &str) -> Vote {
    Vote::Abort(v1::AbortReason {
        kind: v1::AbortKind::VotedNo.into(),
        message: message.to_owned(),
        exact_kind: 0,
    })
}

pub fn vote(id: &v1::TransactionId, branch: &v1::Branch, vote: Vote) -> Up {
    Up::Vote(v1::Vote { id: Some(id.clone()), branch: Some(branch.clone()), vote: Some(vote) })
}

pub fn finished(id: &v1::TransactionId, branch: &v1::Branch, outcome: v1::BranchOutcome) -> Up {
    Up::Finished(v1::Finished { id: Some(id.clone()), branch: Some(branch.clone()), outcome: outcome.into() })
}

/// An operation without a payload.
pub fn operation(branch: u64, resource: &str) -> v1::Operation {
    v1::Operation { branch, resource: resource.to_owned(), name: "debit".to_owned(), payload: Vec::new() }
}

/// Branch 1 at a resource, as the log stores it.
pub fn stored_branch(resource: &str) -> Branch {
    let (resource, instance) =
        (ResourceName::new(resource).unwrap(), InstanceId::from_uuid(Uuid::from_u128(7)));
    Branch { id: BranchId::new(1), resource, instance, marker: false }
}

/// The record of a commit whose only branch is execution 1 of the [`stored_branch`].
pub fn decided_commit(id: TransactionId, resource: &str) -> DecisionRecord {
    let branches =
        Arc::new([DecidedBranch { branch: stored_branch(resource), evidence: Evidence::new("1", "here") }]);
    DecisionRecord { id, decision: Decision::Commit, reason: None, branches, details: Arc::default() }
}

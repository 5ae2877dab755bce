//! Converts the core's answers and orders to messages.

use std::time::Duration;

use pactum_core::coordinator::{Answer, InquiryAnswer, Operation, TransactionOutcome};
use pactum_core::id::{Branch, BranchId, TransactionId};
use pactum_core::vote::Evidence;
use pactum_proto::v1::coordinator_message::Message as ToParticipantMessage;
use pactum_proto::values::Order;
use pactum_proto::{features, v1};
use tokio::sync::OwnedSemaphorePermit;

use super::{Refused, ToApplication, ToParticipant};
use crate::decision_log::Replication;
use crate::error::ServiceError;
use crate::lifecycle::{Member, Standing};

/// The answer to a request, or why there is none.
pub(crate) type Reply = Result<Answer, ServiceError>;

/// The answer to a call for an outcome.
pub(crate) fn outcome(answer: Answer) -> Result<v1::Outcome, ServiceError> {
    known(answer).map(Into::into)
}

/// The outcome in an answer.
pub(crate) fn known(answer: Answer) -> Result<TransactionOutcome, ServiceError> {
    match answer {
        Answer::Outcome(outcome) => Ok(outcome),
        Answer::Refused(refusal) => Err(ServiceError::Refused(refusal)),
        answer @ (Answer::Begun | Answer::Enlisted | Answer::Inquiry(_)) => {
            Err(ServiceError::unexpected(&answer))
        }
    }
}

/// The same as a message on a pipeline.
pub(crate) fn pipeline_answer(call_id: u64, reply: Reply, permit: OwnedSemaphorePermit) -> ToApplication {
    if let Ok(Answer::Outcome(TransactionOutcome::Committed {
        read_only: false,
        unfinished,
        heuristic: None,
    })) = &reply
        && unfinished.is_empty()
    {
        return ToApplication::Committed(call_id, permit);
    }
    let answer = match reply.and_then(outcome) {
        Ok(outcome) => v1::pipeline_answer::Answer::Outcome(outcome),
        Err(error) => v1::pipeline_answer::Answer::Error(error.call_error()),
    };
    ToApplication::Answer(Box::new(v1::PipelineAnswer { call_id, answer: Some(answer) }), permit)
}

/// The answer to Begin.
pub(crate) fn begun(id: TransactionId, timeout: Duration) -> v1::BeginResponse {
    let (incarnation, gid) = (id.incarnation.as_uuid().simple(), id.gid.as_uuid().simple());
    let context = format!("{incarnation}-{gid}-{}", timeout.as_millis());
    v1::BeginResponse { id: Some(id.into()), context }
}

/// The answer to Enlist.
pub(crate) fn enlist_answer(call_id: u64, reply: Reply) -> ToParticipant {
    let error = match reply {
        Ok(Answer::Enlisted) => return ToParticipant::Enlisted(call_id),
        Ok(Answer::Refused(refusal)) => ServiceError::Refused(refusal),
        Ok(answer) => ServiceError::unexpected(&answer),
        Err(error) => error,
    };
    message(ToParticipantMessage::EnlistAnswer(v1::EnlistAnswer { call_id, error: Some(error.call_error()) }))
}

/// The answer to an inquiry; `None` if nothing is known.
pub(crate) fn inquiry_answer(id: TransactionId, branch: BranchId, reply: Reply) -> Option<ToParticipant> {
    use v1::inquiry_answer::Answer as Told;
    let told = match reply {
        Ok(Answer::Inquiry(InquiryAnswer::Commit(evidence))) => Told::Commit(evidence.into()),
        Ok(Answer::Inquiry(InquiryAnswer::Abort)) => Told::Abort(true),
        Ok(Answer::Inquiry(InquiryAnswer::Wait { .. })) => Told::Wait(true),
        Ok(Answer::Inquiry(InquiryAnswer::Quarantine)) => Told::Quarantine(true),
        // Nothing is known yet, and the participant will ask again.
        Ok(Answer::Refused(_) | Answer::Outcome(_) | Answer::Begun | Answer::Enlisted) | Err(_) => {
            return None;
        }
    };
    let answer = v1::InquiryAnswer { id: Some(id.into()), branch: branch.number(), answer: Some(told) };
    Some(message(ToParticipantMessage::InquiryAnswer(answer)))
}

pub(super) fn message(message: ToParticipantMessage) -> ToParticipant {
    message.into()
}

/// Tells a participant that one of its messages was refused.
pub(crate) fn refused(refused: &Refused) -> ToParticipant {
    message(ToParticipantMessage::Refused(v1::Refused {
        kind: refused.kind.to_owned(),
        id: refused.id.map(Into::into),
        branch: refused.branch.clone().map(Into::into),
        error: Some(refused.error.call_error()),
    }))
}

fn timestamp(millis: u64) -> prost_types::Timestamp {
    let nanos = i32::try_from(millis % 1000).unwrap_or(0) * 1_000_000;
    prost_types::Timestamp { seconds: i64::try_from(millis / 1000).unwrap_or(i64::MAX), nanos }
}

/// Limit of coordinators in a Welcome, as in the wire protocol.
const COORDINATORS_MAX: usize = 64;

/// A living coordinator.
pub(crate) fn member(member: &Member) -> v1::Coordinator {
    v1::Coordinator {
        incarnation: member.incarnation.as_uuid().as_bytes().to_vec(),
        address: member.address.as_ref().to_owned(),
    }
}

/// How the log is replicated.
pub(crate) fn replication(replication: Replication) -> v1::LogReplication {
    let Replication { configured, required, confirmed, visible } = replication;
    v1::LogReplication { configured, required, confirmed, visible }
}

/// A Welcome to an application.
pub(crate) fn welcome(standing: &Standing) -> v1::Welcome {
    v1::Welcome {
        cluster: standing.cluster.as_str().to_owned(),
        incarnation: standing
            .incarnation
            .map_or_default(|incarnation| incarnation.as_uuid().as_bytes().to_vec()),
        floor: standing.told_floor().as_uuid().as_bytes().to_vec(),
        coordinators: standing
            .coordinators
            .iter()
            .filter(|member| !member.address.is_empty())
            .take(COORDINATORS_MAX)
            .map(member)
            .collect(),
        features: features::known(),
        log_clock: Some(timestamp(standing.clock.now_millis())),
        gid_mark: Vec::new(),
        gid_ceiling: standing.ceiling,
    }
}

/// A Welcome to a participant.
pub(crate) fn welcome_participant(standing: &Standing) -> ToParticipant {
    let standing = Standing { incarnation: standing.own, ceiling: None, ..standing.clone() };
    message(ToParticipantMessage::Welcome(welcome(&standing)))
}

pub(crate) fn prepare(
    id: TransactionId,
    branch: &Branch,
    operation: Option<&Operation>,
    one_phase: bool,
    time_left: Duration,
    traceparent: &str,
) -> ToParticipant {
    let (branch, operation, traceparent) = (branch.clone(), operation.cloned(), traceparent.to_owned());
    ToParticipant::Order(Order::Prepare { id, branch, operation, one_phase, time_left, traceparent })
}

pub(crate) fn commit(id: TransactionId, branch: &Branch, evidence: &Evidence) -> ToParticipant {
    ToParticipant::Order(Order::Commit(id, branch.clone(), evidence.clone()))
}

pub(crate) fn abort(id: TransactionId, branch: &Branch) -> ToParticipant {
    ToParticipant::Order(Order::Abort(id, branch.clone()))
}

pub(crate) fn settle(id: TransactionId, branch: &Branch) -> ToParticipant {
    let branch = Some(branch.clone().into());
    message(ToParticipantMessage::Settle(v1::Settle { id: Some(id.into()), branch }))
}

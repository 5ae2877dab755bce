//! Translates between the messages of an Attach stream and the types of the participant's core.
//!
//! Every message from a coordinator is checked here, each on its own. `pactum/v1/types.proto` has the rule
//! for invalid ones. `wire/operators.rs` has the messages of operators.

pub(crate) mod operators;

use std::collections::HashMap;
use std::fmt;
use std::time::Duration;

use pactum_core::coordinator::{InquiryAnswer, Operation, RegisterAnswer};
use pactum_core::deadlock::{LockHolder, LockWait};
use pactum_core::id::{Branch, BranchId, Cluster, Gid, Incarnation, InstanceId, ResourceName, TransactionId};
use pactum_core::participant::{BranchKey, Event, SessionId};
use pactum_core::time::Timestamp;
use pactum_core::vote::Evidence;
use pactum_proto::hello::{
    OLDEST_FIRST, ORDERED_OPERATIONS, REPLACES_MAX, SETTING_KEY_BYTES_MAX, SETTING_VALUE_BYTES_MAX,
    SETTINGS_MAX,
};
use pactum_proto::settings::{DATABASE_HOST, PROCESS};
use pactum_proto::v1::coordinator_message::Message as FromCoordinator;
use pactum_proto::v1::participant_message::Message as ToCoordinator;
use pactum_proto::values::{CoordinatorMessage, Order};
use pactum_proto::{features, v1};
use tokio::time::Instant;

use crate::error::Refusal;
use crate::participant::resource::Registration;
use crate::transport::members::{self, Member};

/// The longest text of a failure, in bytes. Longer ones are cut.
const FAILURE_BYTES_MAX: usize = 512;

/// The most lock waits of a resource that are sent, and the longest description of a session that holds a lock, in bytes.
const LOCK_WAITS_MAX: usize = 256;
const LOCK_SESSION_BYTES_MAX: usize = 128;

/// Used if a Prepare does not say how much time its transaction has left.
const TIME_LEFT_DEFAULT: Duration = Duration::from_secs(30);

/// The longest timeout of a transaction.
const TIME_LEFT_MAX: Duration = Duration::from_hours(1);

/// The core's clock. It shows the time since the participant's start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    origin: Instant,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self { origin: Instant::now() }
    }

    pub(crate) fn now(self) -> Timestamp {
        self.at(Instant::now())
    }

    pub(crate) fn at(self, instant: Instant) -> Timestamp {
        Timestamp::from_origin(instant.saturating_duration_since(self.origin))
    }

    pub(crate) fn instant(self, timestamp: Timestamp) -> Instant {
        self.origin.checked_add(timestamp.since_origin()).unwrap_or_else(|| Instant::now() + TIME_LEFT_MAX)
    }
}

/// What a coordinator said about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Welcome {
    pub(crate) cluster: Cluster,
    /// `None` while it takes no new transactions.
    pub(crate) incarnation: Option<Incarnation>,
    /// The coordinators that it considers alive, itself included.
    pub(crate) members: Vec<Member>,
}

/// A message from a coordinator.
#[derive(Debug)]
pub(crate) enum Incoming {
    Welcome(Welcome),
    EnlistAnswer {
        call_id: u64,
        refusal: Option<Refusal>,
    },
    Fact(Event),
    /// Prepare for this branch, and the application's `traceparent`, which may be empty.
    Prepare {
        key: BranchKey,
        event: Event,
        traceparent: String,
    },
    Examine(operators::Examine),
    Overrule(operators::Overrule),
    SetDraining(bool),
    /// The coordinator refused one of our messages.
    Refused(RefusedMessage),
}

/// Describes a message that a coordinator refused.
#[derive(Debug)]
pub(crate) struct RefusedMessage {
    /// The message's kind, for example `vote`.
    pub(crate) kind: String,
    /// The transaction and branch in the message, if the coordinator could read them.
    pub(crate) id: Option<TransactionId>,
    pub(crate) branch: Option<Branch>,
    pub(crate) why: Refusal,
}

/// An invalid message.
#[derive(Debug, thiserror::Error)]
#[error("the coordinator's message is invalid: {0}")]
pub(crate) struct Malformed(String);

fn malformed(problem: impl fmt::Display) -> Malformed {
    Malformed(format!("{problem}"))
}

/// Reads the messages of one batch in their order, each on its own.
pub(crate) fn batch(
    batch: Vec<CoordinatorMessage>,
    from: SessionId,
    now: Timestamp,
) -> Vec<Result<Incoming, Malformed>> {
    let value = |message| match message {
        CoordinatorMessage::Enlisted(call_id) => Ok(Incoming::EnlistAnswer { call_id, refusal: None }),
        CoordinatorMessage::Order(usual) => Ok(order(usual, from, now)),
        CoordinatorMessage::Other(other) => read(*other, from, now),
    };
    batch.into_iter().map(value).collect()
}

fn order(order: Order, from: SessionId, now: Timestamp) -> Incoming {
    match order {
        Order::Prepare { id, branch, operation, one_phase, time_left, traceparent } => {
            let key = BranchKey { id, branch: branch.id };
            let deadline = now + time_left.min(TIME_LEFT_MAX);
            let event = Event::PrepareReceived { from, id, branch, operation, one_phase, deadline };
            Incoming::Prepare { key, event, traceparent }
        }
        Order::Commit(id, branch, evidence) => {
            Incoming::Fact(Event::CommitReceived { from, id, branch, evidence })
        }
        Order::Abort(id, branch) => Incoming::Fact(Event::AbortReceived { from, id, branch }),
    }
}

/// Reads one message that has just arrived on this session.
pub(crate) fn read(
    message: v1::CoordinatorMessage,
    from: SessionId,
    now: Timestamp,
) -> Result<Incoming, Malformed> {
    Ok(
        match message
            .message
            .ok_or_else(|| malformed("it is empty, or this version does not know its kind"))?
        {
            FromCoordinator::Welcome(welcome) => Incoming::Welcome(read_welcome(&welcome)?),
            FromCoordinator::EnlistAnswer(answer) => {
                Incoming::EnlistAnswer { call_id: answer.call_id, refusal: answer.error.map(refusal) }
            }
            FromCoordinator::Prepare(prepare) => {
                let left = prepare.time_left.and_then(|left| Duration::try_from(left).ok());
                let left = left.unwrap_or(TIME_LEFT_DEFAULT).min(TIME_LEFT_MAX);
                let (id, branch) = (read_id(prepare.id)?, read_branch(prepare.branch)?);
                let key = BranchKey { id, branch: branch.id };
                let event = Event::PrepareReceived {
                    from,
                    id,
                    branch,
                    operation: prepare.operation.map(|operation| Operation {
                        name: operation.name.into(),
                        payload: operation.payload.into(),
                    }),
                    one_phase: prepare.one_phase,
                    deadline: now + left,
                };
                Incoming::Prepare { key, event, traceparent: prepare.traceparent }
            }
            FromCoordinator::Commit(commit) => Incoming::Fact(Event::CommitReceived {
                from,
                id: read_id(commit.id)?,
                branch: read_branch(commit.branch)?,
                evidence: read_evidence(commit.evidence)?,
            }),
            FromCoordinator::Abort(abort) => Incoming::Fact(Event::AbortReceived {
                from,
                id: read_id(abort.id)?,
                branch: read_branch(abort.branch)?,
            }),
            FromCoordinator::Settle(settle) => Incoming::Fact(Event::SettleReceived {
                from,
                id: read_id(settle.id)?,
                branch: read_branch(settle.branch)?,
            }),
            FromCoordinator::InquiryAnswer(answer) => {
                use v1::inquiry_answer::Answer;
                let id = read_id(answer.id)?;
                let key = BranchKey { id, branch: BranchId::new(answer.branch) };
                let answer = match answer.answer {
                    Some(Answer::Commit(evidence)) => InquiryAnswer::Commit(read_evidence(Some(evidence))?),
                    Some(Answer::Abort(true)) => InquiryAnswer::Abort,
                    Some(Answer::Wait(true)) => InquiryAnswer::Wait { owner: id.incarnation },
                    Some(Answer::Quarantine(true)) => InquiryAnswer::Quarantine,
                    Some(Answer::Abort(false) | Answer::Wait(false) | Answer::Quarantine(false)) | None => {
                        return Err(malformed("the answer to an inquiry is empty"));
                    }
                };
                Incoming::Fact(Event::InquiryAnswered { key, answer })
            }
            FromCoordinator::Examine(examine) => Incoming::Examine(operators::read_examine(examine)?),
            FromCoordinator::Overrule(overrule) => Incoming::Overrule(operators::read_overrule(overrule)?),
            FromCoordinator::SetDraining(set) => Incoming::SetDraining(set.draining),
            FromCoordinator::Refused(refused) => Incoming::Refused(RefusedMessage {
                kind: refused.kind,
                id: refused.id.and_then(|id| id.try_into().ok()),
                branch: refused.branch.and_then(|branch| branch.try_into().ok()),
                why: refusal(refused.error.unwrap_or_default()),
            }),
        },
    )
}

fn read_welcome(welcome: &v1::Welcome) -> Result<Welcome, Malformed> {
    let incarnation = match welcome.incarnation.as_slice() {
        [] => None,
        bytes => Some(Incarnation::from_slice(bytes).map_err(malformed)?),
    };
    let cluster = Cluster::new(&welcome.cluster).map_err(malformed)?;
    Ok(Welcome { cluster, incarnation, members: members::read(welcome) })
}

fn read_id(id: Option<v1::TransactionId>) -> Result<TransactionId, Malformed> {
    id.ok_or_else(|| malformed("a transaction's name is missing"))?.try_into().map_err(malformed)
}

fn read_branch(branch: Option<v1::Branch>) -> Result<Branch, Malformed> {
    branch.ok_or_else(|| malformed("a branch's name is missing"))?.try_into().map_err(malformed)
}

fn read_evidence(evidence: Option<v1::Evidence>) -> Result<Evidence, Malformed> {
    evidence.ok_or_else(|| malformed("the evidence is missing"))?.try_into().map_err(malformed)
}

fn refusal(error: v1::CallError) -> Refusal {
    Refusal {
        code: error.pactum_code,
        reason: error.reason,
        message: error.message,
        retry_after: error.retry_after.and_then(|after| Duration::try_from(after).ok()),
    }
}

fn message(message: ToCoordinator) -> v1::ParticipantMessage {
    v1::ParticipantMessage { message: Some(message) }
}

/// The transactions in `committed` belong to `cluster`, the only one of this participant.
pub(crate) fn hello<'a>(
    instance: InstanceId,
    resources: impl IntoIterator<Item = (&'a ResourceName, &'a Registration)>,
    cluster: Option<Cluster>,
    committed: impl IntoIterator<Item = TransactionId>,
) -> v1::ParticipantMessage {
    let resources = resources.into_iter().map(|(name, registration)| v1::Registration {
        resource: name.to_string(),
        identity: registration.identity.clone(),
        marker: registration.marker,
        settings: settings(registration),
        replaces: registration.replaces.iter().take(REPLACES_MAX).cloned().collect(),
    });
    message(ToCoordinator::Hello(v1::Hello {
        instance: instance.as_uuid().as_bytes().to_vec(),
        resources: resources.collect(),
        version: concat!("pactum-rust/", env!("CARGO_PKG_VERSION")).into(),
        features: features::known(),
        committed: committed.into_iter().map(Into::into).collect(),
        cluster: cluster.map_or_default(|cluster| cluster.to_string()),
    }))
}

/// The settings of a resource, cut to what may be sent. Those that coordinators act on are never left out.
fn settings(registration: &Registration) -> HashMap<String, String> {
    let kind = (!registration.nests_branches).then_some(OLDEST_FIRST);
    let process = pactum_guards::process::name();

    let given = registration.settings.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    let mut given: Vec<_> = given.filter(|(key, _)| *key != PROCESS).collect();
    given.sort_by_key(|(key, _)| ![DATABASE_HOST, ORDERED_OPERATIONS.0].contains(key));

    let all = kind.into_iter().chain([(PROCESS, process.as_str())]).chain(given);
    let told = all.take(SETTINGS_MAX).map(|(key, value)| {
        (cut(key, SETTING_KEY_BYTES_MAX).to_owned(), cut(value, SETTING_VALUE_BYTES_MAX).to_owned())
    });
    told.collect()
}

/// The beginning of a text, without splitting a character.
fn cut(text: &str, bytes_max: usize) -> &str {
    let mut end = text.len().min(bytes_max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

pub(crate) fn failed(id: TransactionId, branch: Branch, error: &str) -> v1::ParticipantMessage {
    message(ToCoordinator::Failed(v1::Failed {
        id: Some(id.into()),
        branch: Some(branch.into()),
        message: cut(error, FAILURE_BYTES_MAX).into(),
    }))
}

pub(crate) fn lock_waits(resource: &ResourceName, waits: Vec<LockWait>) -> v1::ParticipantMessage {
    let bytes = |gid: Gid| gid.as_uuid().as_bytes().to_vec();
    let waits = waits.into_iter().take(LOCK_WAITS_MAX).map(|wait| v1::LockWait {
        gid: bytes(wait.gid),
        branch: wait.branch.number(),
        holder: Some(match wait.holder {
            LockHolder::Transaction(gid) => v1::lock_wait::Holder::Transaction(bytes(gid)),
            LockHolder::Session(text) => {
                v1::lock_wait::Holder::Session(cut(&text, LOCK_SESSION_BYTES_MAX).to_owned())
            }
        }),
    });
    message(ToCoordinator::LockWaits(v1::LockWaits {
        resource: resource.to_string(),
        waits: waits.collect(),
    }))
}

pub(crate) fn register_answer(
    id: TransactionId,
    branch: Branch,
    answer: RegisterAnswer,
) -> v1::ParticipantMessage {
    message(ToCoordinator::RegisterAnswer(v1::RegisterAnswer {
        id: Some(id.into()),
        branch: Some(branch.into()),
        register: Some(answer.into()),
    }))
}

pub(crate) fn inquiry(id: TransactionId, branch: Branch, evidence: Evidence) -> v1::ParticipantMessage {
    message(ToCoordinator::Inquiry(v1::Inquiry {
        id: Some(id.into()),
        branch: Some(branch.into()),
        evidence: Some(evidence.into()),
    }))
}

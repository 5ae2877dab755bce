//! Converts the messages of a participant one by one. Each becomes an event or a refusal.
//!
//! `pactum/v1/types.proto` has the rule: a message that cannot be accepted affects no other message.

use std::sync::Arc;
use std::time::Duration;

use pactum_core::coordinator::Event;
use pactum_core::deadlock::{LockHolder, LockWait};
use pactum_core::id::{Branch, BranchId, Gid, ResourceName, TransactionId};
use pactum_core::vote::{AbortReason, Evidence, Vote};
use pactum_proto::hello::Hello;
use pactum_proto::v1;
use pactum_proto::v1::participant_message::Message;
use pactum_proto::values::{Batch, ParticipantMessage};
use prost::Message as _;

use super::examined::{self, Answer};
use super::{branch, entries, id, need, undecodable};
use crate::error::ServiceError;

/// A message from a participant.
#[derive(Debug)]
pub(crate) enum FromParticipant {
    /// An event that needs no answer.
    Fact(Gid, Event),
    Enlist {
        call_id: u64,
        id: TransactionId,
        branch: Branch,
        time_left: Duration,
    },
    Inquiry {
        id: TransactionId,
        branch: Branch,
        evidence: Evidence,
    },
    /// The answer to an operator's question or order.
    Answer {
        call_id: u64,
        answer: Answer,
    },
    /// Whether the participant accepts new branches.
    Draining(bool),
    /// The branches that wait for a lock at a resource.
    LockWaits {
        resource: ResourceName,
        waits: Vec<LockWait>,
    },
}

/// A refused message. No part of it took effect.
#[derive(Debug)]
pub(crate) struct Refused {
    /// The name of its field in `ParticipantMessage`; empty if unknown.
    pub(crate) kind: &'static str,
    /// Its transaction, if that can be read.
    pub(crate) id: Option<TransactionId>,
    /// Its branch, if that can be read.
    pub(crate) branch: Option<Branch>,
    /// The call id of an Enlist, which has an answer of its own.
    pub(crate) enlist: Option<u64>,
    /// The reason.
    pub(crate) error: ServiceError,
}

impl Refused {
    /// A message that could not be converted, with the parts that can be read.
    fn unread(message: Option<Message>, error: ServiceError) -> Box<Self> {
        let (kind, id, branch, enlist) = match message {
            None => ("", None, None, None),
            Some(Message::Hello(_)) => ("hello", None, None, None),
            Some(Message::Enlist(it)) => ("enlist", it.id, it.branch, Some(it.call_id)),
            Some(Message::Vote(it)) => ("vote", it.id, it.branch, None),
            Some(Message::Finished(it)) => ("finished", it.id, it.branch, None),
            Some(Message::Failed(it)) => ("failed", it.id, it.branch, None),
            Some(Message::RegisterAnswer(it)) => ("register_answer", it.id, it.branch, None),
            Some(Message::Inquiry(it)) => ("inquiry", it.id, it.branch, None),
            Some(Message::Examined(_)) => ("examined", None, None, None),
            Some(Message::OverruleAnswer(_)) => ("overrule_answer", None, None, None),
            Some(Message::Draining(_)) => ("draining", None, None, None),
            Some(Message::LockWaits(_)) => ("lock_waits", None, None, None),
        };
        let id = id.and_then(|id| TransactionId::try_from(id).ok());
        let branch = branch.and_then(|branch| Branch::try_from(branch).ok());
        Box::new(Self { kind, id, branch, enlist, error })
    }

    /// A valid message that this participant may not send.
    pub(crate) fn of(message: &FromParticipant, error: ServiceError) -> Box<Self> {
        let (kind, id, branch, enlist) = match message {
            FromParticipant::Fact(_, event) => match Self::named_by(event) {
                Some((kind, id, branch)) => (kind, Some(id), Some(branch), None),
                None => ("", None, None, None),
            },
            FromParticipant::Enlist { call_id, id, branch, .. } => {
                ("enlist", Some(*id), Some(branch), Some(*call_id))
            }
            FromParticipant::Inquiry { id, branch, .. } => ("inquiry", Some(*id), Some(branch), None),
            FromParticipant::Answer { answer: Answer::Examined(_), .. } => ("examined", None, None, None),
            FromParticipant::Answer { answer: Answer::Overruled { .. }, .. } => {
                ("overrule_answer", None, None, None)
            }
            FromParticipant::Draining(_) => ("draining", None, None, None),
            FromParticipant::LockWaits { .. } => ("lock_waits", None, None, None),
        };
        Box::new(Self { kind, id, branch: branch.cloned(), enlist, error })
    }

    /// The name of the message that an event came from, with its transaction and branch.
    pub(crate) fn named_by(event: &Event) -> Option<(&'static str, TransactionId, &Branch)> {
        if let Event::VoteReceived { id, branch, .. } = event {
            Some(("vote", *id, branch))
        } else if let Event::BranchFinished { id, branch, .. } = event {
            Some(("finished", *id, branch))
        } else if let Event::BranchFailed { id, branch, .. } = event {
            Some(("failed", *id, branch))
        } else if let Event::RegisterAnswered { id, branch, .. } = event {
            Some(("register_answer", *id, branch))
        } else {
            None
        }
    }
}

/// A message, or its refusal.
pub(crate) type Read = Result<FromParticipant, Box<Refused>>;

/// The messages of a batch, in order.
///
/// # Errors
/// There are too many.
pub(crate) fn participant_messages(messages: Batch<ParticipantMessage>) -> Result<Vec<Read>, ServiceError> {
    Ok(match messages {
        Batch::Encoded(encoded) => entries("messages", encoded)?.iter().map(|entry| message(entry)).collect(),
        Batch::Values(values) => values.into_iter().map(value).collect(),
    })
}

/// The first batch: the participant's Hello, and the messages after it.
///
/// # Errors
/// It does not begin with a valid Hello.
pub(crate) fn opening(messages: Batch<ParticipantMessage>) -> Result<(Hello, Vec<Read>), ServiceError> {
    // A stream has only one such batch, so it is always read as encoded entries.
    let encode = |value| v1::ParticipantMessage::from(value).encode_to_vec().into();
    let entries = match messages {
        Batch::Encoded(encoded) => entries("messages", encoded)?,
        Batch::Values(values) => values.into_iter().map(encode).collect(),
    };
    let (first, rest) = entries
        .split_first()
        .ok_or_else(|| ServiceError::malformed("messages", "the first message must be a hello"))?;
    let first = v1::ParticipantMessage::decode(&**first).map_err(|error| undecodable("hello", &error))?;
    let Some(Message::Hello(given)) = first.message else {
        return Err(ServiceError::malformed("messages", "the first message must be a hello"));
    };
    Ok((given.try_into()?, rest.iter().map(|entry| message(entry)).collect()))
}

fn value(message: ParticipantMessage) -> Read {
    Ok(match message {
        ParticipantMessage::Enlist { call_id, id, branch, time_left } => {
            FromParticipant::Enlist { call_id, id, branch, time_left }
        }
        ParticipantMessage::VoteCommit(id, branch, evidence) => {
            FromParticipant::Fact(id.gid, Event::VoteReceived { id, branch, vote: Vote::Commit(evidence) })
        }
        ParticipantMessage::Finished(id, branch, outcome) => {
            FromParticipant::Fact(id.gid, Event::BranchFinished { id, branch, outcome })
        }
        ParticipantMessage::Other(other) => {
            let given = need("message", other.message.clone());
            return given.and_then(meaning).map_err(|error| Refused::unread(other.message, error));
        }
    })
}

fn message(entry: &[u8]) -> Read {
    let decode = || v1::ParticipantMessage::decode(entry);
    let decoded = decode().map_err(|error| Refused::unread(None, undecodable("message", &error)))?;
    let Some(given) = decoded.message else {
        let problem = match prost::encoding::decode_key(&mut &*entry) {
            Ok((kind, _)) => {
                format!("this coordinator does not know kind {kind}: it is older than the participant")
            }
            Err(_) => "it is empty".to_owned(),
        };
        return Err(Refused::unread(None, ServiceError::malformed("message", problem)));
    };
    // Decoded again only after an error, which avoids copying the names in each message.
    let named = || decode().ok().and_then(|decoded| decoded.message);
    meaning(given).map_err(|error| Refused::unread(named(), error))
}

/// Limit of lock waits in one message.
const LOCK_WAITS_MAX: usize = 256;

/// Size limit of the description of a session that holds a lock.
const LOCK_SESSION_BYTES_MAX: usize = 128;

/// The time left for an enlistment whose context does not say it.
const ENLIST_TIME_LEFT_DEFAULT: Duration = Duration::from_secs(30);

/// Converts a participant's message.
fn meaning(message: Message) -> Result<FromParticipant, ServiceError> {
    Ok(match message {
        Message::Hello(_) => {
            return Err(ServiceError::malformed("hello", "it was sent already"));
        }
        Message::Enlist(enlist) => {
            let time_left = match enlist.time_left {
                None => ENLIST_TIME_LEFT_DEFAULT,
                Some(given) => Duration::try_from(given).map_err(|_negative| {
                    ServiceError::malformed("enlist.time_left", "it must not be negative")
                })?,
            };
            FromParticipant::Enlist {
                call_id: enlist.call_id,
                id: id(enlist.id)?,
                branch: branch(enlist.branch)?,
                time_left,
            }
        }
        Message::Vote(vote) => {
            let (id, branch) = (id(vote.id)?, branch(vote.branch)?);
            let vote = need("vote.vote", vote.vote)?.try_into()?;
            FromParticipant::Fact(id.gid, Event::VoteReceived { id, branch, vote })
        }
        Message::Finished(finished) => {
            let id = id(finished.id)?;
            let outcome = v1::BranchOutcome::try_from(finished.outcome)
                .map_err(|_unknown| ServiceError::malformed("finished.outcome", "it is not a known value"))?
                .try_into()?;
            let branch = branch(finished.branch)?;
            FromParticipant::Fact(id.gid, Event::BranchFinished { id, branch, outcome })
        }
        Message::Failed(failed) => {
            let id = id(failed.id)?;
            let branch = branch(failed.branch)?;
            let error: Arc<str> = cut(&failed.message).into();
            tracing::warn!(gid = %id.gid, branch = %branch.id, %error, "a branch could not be ended yet");
            FromParticipant::Fact(id.gid, Event::BranchFailed { id, branch, error })
        }
        Message::RegisterAnswer(answer) => {
            let id = id(answer.id)?;
            let branch = branch(answer.branch)?;
            let answer = need("register_answer.register", answer.register)?.try_into()?;
            FromParticipant::Fact(id.gid, Event::RegisterAnswered { id, branch, answer })
        }
        Message::Examined(given) => FromParticipant::Answer {
            call_id: given.call_id,
            answer: Answer::Examined(examined::examined(given)?),
        },
        Message::OverruleAnswer(given) => {
            FromParticipant::Answer { call_id: given.call_id, answer: examined::overruled(given)? }
        }
        Message::Draining(given) => FromParticipant::Draining(given.draining),
        Message::LockWaits(given) => {
            let resource = ResourceName::new(&given.resource)
                .map_err(|error| ServiceError::malformed("lock_waits.resource", error.to_string()))?;
            if given.waits.len() > LOCK_WAITS_MAX {
                return Err(ServiceError::malformed("lock_waits.waits", "at most 256 are allowed"));
            }
            let waits = given.waits.into_iter().map(lock_wait).collect::<Result<_, _>>()?;
            FromParticipant::LockWaits { resource, waits }
        }
        Message::Inquiry(inquiry) => FromParticipant::Inquiry {
            id: id(inquiry.id)?,
            branch: branch(inquiry.branch)?,
            evidence: need("inquiry.evidence", inquiry.evidence)?.try_into()?,
        },
    })
}

fn lock_wait(given: v1::LockWait) -> Result<LockWait, ServiceError> {
    let gid = |field, bytes: &[u8]| {
        Gid::from_slice(bytes).map_err(|error| ServiceError::malformed(field, error.to_string()))
    };
    let holder = match need("lock_waits.waits.holder", given.holder)? {
        v1::lock_wait::Holder::Transaction(bytes) => {
            LockHolder::Transaction(gid("lock_waits.waits.transaction", &bytes)?)
        }
        v1::lock_wait::Holder::Session(text) if text.len() <= LOCK_SESSION_BYTES_MAX => {
            LockHolder::Session(text.into())
        }
        v1::lock_wait::Holder::Session(_) => {
            return Err(ServiceError::malformed("lock_waits.waits.session", "at most 128 bytes are allowed"));
        }
    };
    Ok(LockWait {
        gid: gid("lock_waits.waits.gid", &given.gid)?,
        branch: BranchId::new(given.branch),
        holder,
    })
}

/// Shortens a participant's text to the length that is kept.
fn cut(text: &str) -> &str {
    let mut end = text.len().min(AbortReason::MESSAGE_BYTES_MAX);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

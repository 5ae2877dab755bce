//! The messages of a participant's stream as Rust values, before any encoding.
//!
//! Both sides queue their messages in this form. A stream over the network converts them into the generated types.
//! If participant and coordinator are in the same process, the values are passed on without encoding.
//!
//! The messages of an ordinary commit use the types of `pactum_core`, and are valid by construction, so they need no
//! checks. All other messages use the generated protobuf types, and the receiver checks them as if they came from the
//! network.

use std::time::Duration;

use pactum_core::coordinator::Operation;
use pactum_core::id::{Branch, TransactionId};
use pactum_core::outcome::BranchOutcome;
use pactum_core::vote::{Evidence, Vote};
use prost::Message as _;

use crate::batches::Entries;
use crate::v1;
use crate::v1::{coordinator_message, participant_message};

/// An upper bound, in bytes, for the ids, numbers and framing in one encoded message of an ordinary commit.
const FIXED_BYTES_MAX: usize = 128;

/// The messages that arrive together on a stream.
#[derive(Debug)]
pub enum Batch<M> {
    /// Encoded messages that came over the network.
    Encoded(Entries),
    /// Messages that came from the same process.
    Values(Vec<M>),
}

/// A message from a participant to a coordinator. Create it with the functions of this type. Given invalid data, they
/// build the variant `Other`, so that the receiver's checks reject the message.
#[derive(Clone, Debug, PartialEq)]
pub enum ParticipantMessage {
    /// Adds a branch to a transaction.
    Enlist {
        /// The number by which the answer refers to this call.
        call_id: u64,
        /// The transaction that the branch joins.
        id: TransactionId,
        /// The branch that is added.
        branch: Branch,
        /// The time until the transaction's deadline.
        time_left: Duration,
    },
    /// A branch's vote to commit, with the evidence from which its outcome can be found later.
    VoteCommit(TransactionId, Branch, Evidence),
    /// A report of how a branch has ended.
    Finished(TransactionId, Branch, BranchOutcome),
    /// Any other message.
    Other(Box<v1::ParticipantMessage>),
}

impl ParticipantMessage {
    /// Creates the message that adds a branch to a transaction.
    pub fn enlist(call_id: u64, id: TransactionId, branch: Branch, time_left: Duration) -> Self {
        if id.gid.is_nil() {
            return generated_enlist(call_id, id, branch, time_left).into();
        }
        Self::Enlist { call_id, id, branch, time_left }
    }

    /// Creates the message with a branch's vote.
    pub fn vote(id: TransactionId, branch: Branch, vote: Vote) -> Self {
        match vote {
            Vote::Commit(evidence) if !id.gid.is_nil() && is_valid(&evidence) => {
                Self::VoteCommit(id, branch, evidence)
            }
            Vote::Commit(_) | Vote::ReadOnly | Vote::Abort(_) => generated_vote(id, branch, vote).into(),
        }
    }

    /// Creates the message that reports how a branch has ended.
    pub fn finished(id: TransactionId, branch: Branch, outcome: BranchOutcome) -> Self {
        if id.gid.is_nil() {
            return generated_finished(id, branch, outcome).into();
        }
        Self::Finished(id, branch, outcome)
    }

    /// An upper bound for the length of the encoded message.
    pub fn bytes_max(&self) -> usize {
        match self {
            Self::Enlist { branch, .. } | Self::Finished(_, branch, _) => bytes_with(branch),
            Self::VoteCommit(_, branch, evidence) => bytes_with(branch) + bytes_of(evidence),
            Self::Other(message) => message.encoded_len(),
        }
    }
}

impl From<v1::ParticipantMessage> for ParticipantMessage {
    fn from(message: v1::ParticipantMessage) -> Self {
        Self::Other(Box::new(message))
    }
}

impl From<participant_message::Message> for ParticipantMessage {
    fn from(message: participant_message::Message) -> Self {
        v1::ParticipantMessage { message: Some(message) }.into()
    }
}

impl From<ParticipantMessage> for v1::ParticipantMessage {
    fn from(message: ParticipantMessage) -> Self {
        let message = match message {
            ParticipantMessage::Enlist { call_id, id, branch, time_left } => {
                generated_enlist(call_id, id, branch, time_left)
            }
            ParticipantMessage::VoteCommit(id, branch, evidence) => {
                generated_vote(id, branch, Vote::Commit(evidence))
            }
            ParticipantMessage::Finished(id, branch, outcome) => generated_finished(id, branch, outcome),
            ParticipantMessage::Other(message) => return *message,
        };
        Self { message: Some(message) }
    }
}

/// What a coordinator tells a branch to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// Asks for a vote.
    Prepare {
        /// The transaction.
        id: TransactionId,
        /// The branch.
        branch: Branch,
        /// The operation to execute first.
        operation: Option<Operation>,
        /// Commit at once through the marker.
        one_phase: bool,
        /// Time until the transaction's deadline.
        time_left: Duration,
        /// The `traceparent` of the request; may be empty.
        traceparent: String,
    },
    /// The decision is commit.
    Commit(TransactionId, Branch, Evidence),
    /// The decision is abort.
    Abort(TransactionId, Branch),
}

/// A message of a coordinator to a participant.
#[derive(Clone, Debug, PartialEq)]
pub enum CoordinatorMessage {
    /// The answer that a branch was added to its transaction. It has the `call_id` of the `Enlist` request.
    Enlisted(u64),
    /// An order to prepare, commit or abort a branch.
    Order(Order),
    /// Any other message.
    Other(Box<v1::CoordinatorMessage>),
}

impl CoordinatorMessage {
    /// An upper bound for the length of the encoded message.
    pub fn bytes_max(&self) -> usize {
        match self {
            Self::Enlisted(_) => 16,
            Self::Order(Order::Prepare { branch, operation, traceparent, .. }) => {
                // The encoded operation repeats the resource's name, so count that name again.
                let operation = operation
                    .as_ref()
                    .map(|it| branch.resource.as_str().len() + it.name.len() + it.payload.len());
                bytes_with(branch) + operation.unwrap_or(0) + traceparent.len()
            }
            Self::Order(Order::Commit(_, branch, evidence)) => bytes_with(branch) + bytes_of(evidence),
            Self::Order(Order::Abort(_, branch)) => bytes_with(branch),
            Self::Other(message) => message.encoded_len(),
        }
    }
}

impl From<coordinator_message::Message> for CoordinatorMessage {
    fn from(message: coordinator_message::Message) -> Self {
        Self::Other(Box::new(v1::CoordinatorMessage { message: Some(message) }))
    }
}

impl From<CoordinatorMessage> for v1::CoordinatorMessage {
    fn from(message: CoordinatorMessage) -> Self {
        use coordinator_message::Message;
        let message = match message {
            CoordinatorMessage::Enlisted(call_id) => {
                Message::EnlistAnswer(v1::EnlistAnswer { call_id, error: None })
            }
            CoordinatorMessage::Order(Order::Prepare {
                id,
                branch,
                operation,
                one_phase,
                time_left,
                traceparent,
            }) => {
                let operation = operation.map(|operation| v1::Operation {
                    branch: branch.id.number(),
                    resource: branch.resource.to_string(),
                    name: operation.name.to_string(),
                    payload: operation.payload.to_vec(),
                });
                let (id, branch, time_left) =
                    (Some(id.into()), Some(branch.into()), time_left.try_into().ok());
                Message::Prepare(v1::Prepare { id, branch, operation, one_phase, time_left, traceparent })
            }
            CoordinatorMessage::Order(Order::Commit(id, branch, evidence)) => Message::Commit(v1::Commit {
                id: Some(id.into()),
                branch: Some(branch.into()),
                evidence: Some(evidence.into()),
            }),
            CoordinatorMessage::Order(Order::Abort(id, branch)) => {
                Message::Abort(v1::Abort { id: Some(id.into()), branch: Some(branch.into()) })
            }
            CoordinatorMessage::Other(message) => return *message,
        };
        Self { message: Some(message) }
    }
}

fn generated_vote(id: TransactionId, branch: Branch, vote: Vote) -> participant_message::Message {
    let (id, branch) = (Some(id.into()), Some(branch.into()));
    participant_message::Message::Vote(v1::Vote { id, branch, vote: Some(vote.into()) })
}

fn generated_finished(
    id: TransactionId,
    branch: Branch,
    outcome: BranchOutcome,
) -> participant_message::Message {
    let (id, branch) = (Some(id.into()), Some(branch.into()));
    participant_message::Message::Finished(v1::Finished {
        id,
        branch,
        outcome: v1::BranchOutcome::from(outcome).into(),
    })
}

fn generated_enlist(
    call_id: u64,
    id: TransactionId,
    branch: Branch,
    time_left: Duration,
) -> participant_message::Message {
    let (id, branch) = (Some(id.into()), Some(branch.into()));
    participant_message::Message::Enlist(v1::Enlist {
        call_id,
        id,
        branch,
        time_left: time_left.try_into().ok(),
    })
}

/// Whether the evidence in a branch's vote would pass the checks that the coordinator applies to messages from the
/// network. A custom resource may return invalid evidence.
fn is_valid(evidence: &Evidence) -> bool {
    let is_text = |text: &str| text.len() <= Evidence::BYTES_MAX && !text.contains('\0');
    !evidence.execution.is_empty() && is_text(&evidence.execution) && is_text(&evidence.anchor)
}

fn bytes_with(branch: &Branch) -> usize {
    FIXED_BYTES_MAX + branch.resource.as_str().len()
}

fn bytes_of(evidence: &Evidence) -> usize {
    evidence.execution.len() + evidence.anchor.len()
}

#[cfg(test)]
mod tests {
    use pactum_core::id::{BranchId, Gid, Incarnation, InstanceId, ResourceName};
    use uuid::Uuid;

    use super::*;

    const MOST: Uuid = Uuid::max();
    const ID: TransactionId =
        TransactionId { incarnation: Incarnation::from_uuid(MOST), gid: Gid::from_uuid(MOST) };

    fn branch() -> Branch {
        let resource = ResourceName::new(&"r".repeat(64)).unwrap();
        Branch { id: BranchId::new(u64::MAX), resource, instance: InstanceId::from_uuid(MOST), marker: true }
    }

    #[test]
    fn no_message_is_longer_than_its_bound() {
        let evidence = Evidence::new("x".repeat(Evidence::BYTES_MAX), "a".repeat(Evidence::BYTES_MAX));
        let time_left = Duration::new(u64::from(u32::MAX), 999_999_999);
        for message in [
            ParticipantMessage::enlist(u64::MAX, ID, branch(), time_left),
            ParticipantMessage::vote(ID, branch(), Vote::Commit(evidence.clone())),
            ParticipantMessage::finished(ID, branch(), BranchOutcome::Committed),
        ] {
            assert!(
                v1::ParticipantMessage::from(message.clone()).encoded_len() <= message.bytes_max(),
                "{message:?}"
            );
        }

        let operation = Some(Operation { name: "n".repeat(64).into(), payload: vec![7; 65_536].into() });
        let traceparent = "t".repeat(200);
        let prepare =
            Order::Prepare { id: ID, branch: branch(), operation, one_phase: true, time_left, traceparent };
        let orders = [prepare, Order::Commit(ID, branch(), evidence), Order::Abort(ID, branch())];
        for message in
            orders.map(CoordinatorMessage::Order).into_iter().chain([CoordinatorMessage::Enlisted(u64::MAX)])
        {
            assert!(
                v1::CoordinatorMessage::from(message.clone()).encoded_len() <= message.bytes_max(),
                "{message:?}"
            );
        }
    }

    #[test]
    fn a_value_skips_the_checks_only_if_it_would_pass_them() {
        let long = "x".repeat(Evidence::BYTES_MAX + 1);
        let halves = ["", "1", "a\0b", &long[1..], &long];
        for evidence in
            halves.iter().flat_map(|execution| halves.map(|anchor| Evidence::new(*execution, anchor)))
        {
            let passes = Evidence::try_from(v1::Evidence::from(evidence.clone())).is_ok();
            let vote = ParticipantMessage::vote(ID, branch(), Vote::Commit(evidence));
            assert_eq!(matches!(vote, ParticipantMessage::VoteCommit(..)), passes, "{vote:?}");
        }

        let nil = TransactionId { gid: Gid::NIL, ..ID };
        for message in [
            ParticipantMessage::enlist(1, nil, branch(), Duration::ZERO),
            ParticipantMessage::vote(nil, branch(), Vote::Commit(Evidence::new("1", ""))),
            ParticipantMessage::finished(nil, branch(), BranchOutcome::Aborted),
        ] {
            assert!(matches!(message, ParticipantMessage::Other(_)), "{message:?}");
        }
    }
}

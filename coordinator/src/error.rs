//! The errors of calls, and their one mapping to gRPC.
//!
//! An outcome is data, not an error: none of these says that a transaction aborted. Each error's code says how sure it
//! is that nothing happened. If the call may be repeated, the error says when.

use std::time::Duration;

use pactum_core::coordinator::{Answer, IllegalEvent, Refusal};
use pactum_proto::convert::ConvertError;
use pactum_proto::error::{self as public, ErrorCode};
use pactum_proto::v1;
use tonic::Status;

/// How long a refused caller should wait: about as long as a start takes, or the end of a burst.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ServiceError {
    /// A malformed or oversized field. Nothing happened.
    #[error("{field}: {problem}")]
    Malformed { field: String, problem: String },
    /// The coordinator has no incarnation yet. Nothing happened.
    #[error("the coordinator is starting")]
    Starting,
    /// The coordinator finishes open transactions and starts no new ones. Nothing happened.
    #[error("the coordinator is stopping and starts nothing new")]
    Draining,
    /// Overload. Nothing happened.
    #[error("the coordinator is overloaded: {what}")]
    Shed { what: &'static str, retry_after: Duration },
    /// The protocol refuses it. Nothing happened.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// A participant's message does not fit the state of its transaction. Nothing happened.
    #[error(transparent)]
    Misplaced(IllegalEvent),
    /// No such transaction, here or in the log.
    #[error("no transaction {name:?} is known")]
    NoTransaction { name: String },
    /// A part of a gid that matches several transactions.
    #[error("{part:?} fits several transactions: give more digits")]
    Ambiguous { part: String },
    /// A newer stream of the same participant instance replaced this one.
    #[error("a newer stream of the same instance has taken over")]
    Superseded,
    /// The peer did not read its messages fast enough.
    #[error("the stream was read too slowly")]
    TooSlow,
    /// [`Config::participants_max`](crate::Config::participants_max).
    #[error("too many participants are attached")]
    TooManyParticipants,
    /// The log cannot be written now; `why` is its error. Nothing happened.
    #[error("the decision log cannot be written now: {why}")]
    LogAway { why: String },
    /// The log has been away for longer than the patience, so the caller should not wait. Nothing happened.
    #[error("{0}")]
    LogDown(std::sync::Arc<str>),
    /// A branch came after an outage had aborted its transaction.
    #[error("the transaction has ended: {0}")]
    EndedByOutage(pactum_core::vote::AbortReason),
    /// The log could not be read for an operator. Nothing happened.
    #[error("the log could not be read: {why}")]
    LogFailed { why: String },
    /// The coordinator stopped before the answer. The call may have taken effect.
    #[error("the coordinator stopped before the answer")]
    Stopped,
    /// A stream broke. Only our own log shows this error: the peer is gone.
    #[error("the stream broke: {why}")]
    Broken { why: String },
    /// The caller is not known, or may not do this. Nothing happened.
    #[error("{message}")]
    Denied { code: ErrorCode, message: String },
    /// An operator's act was not done, or its result is unknown. The code says which.
    #[error("{message}")]
    Act { code: ErrorCode, message: String },
    /// A bug in Pactum. The call may have taken effect.
    #[error("internal error; see the coordinator's log")]
    Internal,
}

impl ServiceError {
    pub(crate) fn malformed(field: impl Into<String>, problem: impl Into<String>) -> Self {
        Self::Malformed { field: field.into(), problem: problem.into() }
    }

    /// Refused because of a limit. It is unknown when there will be room.
    pub(crate) fn shed(what: &'static str) -> Self {
        Self::Shed { what, retry_after: RETRY_AFTER }
    }

    /// The error for a stream that could not be read further. A message that is too large, or is not protobuf,
    /// is the peer's fault. Everything else is the network's.
    pub(crate) fn from_stream(status: &Status) -> Self {
        // tonic reports prost's error only as text, with the same code as a broken connection.
        let is_undecodable = status.message().starts_with("failed to decode Protobuf message");
        if status.code() == tonic::Code::OutOfRange || is_undecodable {
            Self::malformed("message", status.message())
        } else {
            Self::Broken { why: status.message().to_owned() }
        }
    }

    /// The shard sent an answer of the wrong kind.
    pub(crate) fn unexpected(answer: &Answer) -> Self {
        tracing::error!(?answer, "an answer of another kind than its request");
        Self::Internal
    }

    /// The public code, and after how long the call may be repeated.
    fn code(&self) -> (ErrorCode, Option<Duration>) {
        match self {
            Self::Malformed { .. } => (ErrorCode::InvalidArgument, None),
            Self::Starting => (ErrorCode::Starting, Some(RETRY_AFTER)),
            Self::Draining => (ErrorCode::Draining, Some(RETRY_AFTER)),
            Self::Shed { retry_after, .. } => (ErrorCode::Overloaded, Some(*retry_after)),
            Self::Refused(refusal) => refused(refusal),
            Self::Misplaced(_) => (ErrorCode::UnexpectedMessage, None),
            Self::NoTransaction { .. } => (ErrorCode::TransactionNotFound, None),
            Self::Ambiguous { .. } => (ErrorCode::AmbiguousGid, None),
            Self::Superseded => (ErrorCode::StreamSuperseded, None),
            Self::TooSlow => (ErrorCode::StreamTooSlow, Some(RETRY_AFTER)),
            Self::TooManyParticipants => (ErrorCode::TooManyParticipants, Some(RETRY_AFTER)),
            Self::LogAway { .. } | Self::LogFailed { .. } => (ErrorCode::LogUnavailable, Some(RETRY_AFTER)),
            Self::EndedByOutage(_) => refused(&Refusal::Ended),
            Self::LogDown(_) => (ErrorCode::LogUnavailable, None),
            Self::Stopped | Self::Broken { .. } => (ErrorCode::OutcomeUnknown, Some(RETRY_AFTER)),
            Self::Denied { code, .. } | Self::Act { code, .. } => (*code, None),
            Self::Internal => (ErrorCode::Internal, None),
        }
    }

    /// The error of one call inside a stream.
    pub(crate) fn call_error(&self) -> v1::CallError {
        let (code, retry_after) = self.code();
        public::call_error(code, &self.to_string(), retry_after)
    }
}

fn refused(refusal: &Refusal) -> (ErrorCode, Option<Duration>) {
    match refusal {
        Refusal::Forgotten => (ErrorCode::Forgotten, None),
        Refusal::TooOldToStart => (ErrorCode::TooOldToStart, None),
        Refusal::NotOwner => (ErrorCode::NotOwner, None),
        Refusal::CommitAlreadyAsked => (ErrorCode::CommitAlreadyAsked, None),
        Refusal::Ended => (ErrorCode::TransactionEnded, None),
        Refusal::BranchDiffers => (ErrorCode::BranchDiffers, None),
        Refusal::RequestDiffers => (ErrorCode::RequestDiffers, None),
        Refusal::TooManyBranches => (ErrorCode::TooManyBranches, None),
        Refusal::LogUnavailable => (ErrorCode::LogUnavailable, Some(RETRY_AFTER)),
        Refusal::NoIncarnation => (ErrorCode::Starting, Some(RETRY_AFTER)),
    }
}

impl From<ConvertError> for ServiceError {
    fn from(error: ConvertError) -> Self {
        Self::malformed(error.field, error.problem)
    }
}

impl From<ServiceError> for Status {
    fn from(error: ServiceError) -> Self {
        if let ServiceError::Malformed { field, problem } = &error {
            return public::invalid_argument(field, problem);
        }
        let (code, retry_after) = error.code();
        public::status(code, error.to_string(), retry_after)
    }
}

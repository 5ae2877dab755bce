//! The two services with streams, as a coordinator serves them.
//!
//! A message that cannot be decoded must not affect the others of its batch (`pactum/v1/types.proto`). So these servers
//! leave the entries of a batch encoded, and the coordinator decodes them one by one.

use bytes::Bytes;

/// An `AttachRequest`, an `AttachResponse` or a `PipelineRequest` whose entries are still encoded.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Entries {
    /// Each is a `ParticipantMessage`, a `CoordinatorMessage` or a `PipelineCall`.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub entries: Vec<Bytes>,
}

/// The id of a `PipelineCall`. A call can be answered even if nothing else of it can be decoded.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct CallId {
    /// The number by which the answer refers to the call. It stays 0 if it cannot be decoded.
    #[prost(uint64, tag = "1")]
    pub call_id: u64,
}

#[allow(
    missing_docs,
    unused_qualifications,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    reason = "generated"
)]
mod generated {
    include!("../generated/pactum.v1.ParticipantsService.rs");
    include!("../generated/pactum.v1.TransactionsService.rs");
}

pub use generated::{participants_service_server, transactions_service_server};

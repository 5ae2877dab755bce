//! The services: convert, call, convert. [`wire`](crate::wire) converts.

pub(crate) mod attach;
pub(crate) mod decisions;
pub(crate) mod http;
pub(crate) mod in_flight;
pub(crate) mod latest_commits;
mod outages;
pub(crate) mod participants;
pub(crate) mod pipeline;
pub(crate) mod relays;
pub(crate) mod reports;
pub(crate) mod snapshots;
pub(crate) mod transactions;
pub(crate) mod visibility;

/// Size limit of a unary request. It is enough for all but Submit: a Commit of 64 branches has about 8 KiB.
pub(crate) const UNARY_BYTES_MAX: usize = 64 * 1024;

/// Size limit of a message that can carry operations: 1 MiB for a batch, and room for its last message, which may be an
/// operation of 256 KiB.
pub(crate) const STREAM_BYTES_MAX: usize = 1024 * 1024 + 512 * 1024;

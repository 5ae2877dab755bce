//! The wire protocol of Pactum: package `pactum.v1`.
//!
//! * [`v1`]: messages, clients and servers, generated from `pactum/v1/*.proto`. The comments there tell for each
//!   rpc whether it may be repeated, what is durable when it returns, and its errors;
//! * [`convert`]: converts between the wire and the core, and checks every value from outside;
//! * [`audit`]: the entries of the audit and their chain of hashes;
//! * [`features`]: the kinds of message that this version knows and the first release did not;
//! * [`batches`]: servers of the two streams that leave it to their caller to decode each message of a batch;
//! * [`error`]: the table of public errors;
//! * [`hello`]: how a participant introduces itself;
//! * [`headers`]: the two headers that carry a transaction through calls of services;
//! * [`limits`]: the limits that are checked;
//! * [`port`]: connections that notice when one side speaks TLS and the other does not;
//! * [`settings`]: the settings by which a participant tells operators where it runs.
//!
//! There is no state here.

#[doc(hidden)]
pub mod advice;
pub mod audit;
pub mod batches;
pub mod convert;
pub mod error;
#[doc(hidden)]
pub mod failure;
pub mod features;
pub mod headers;
pub mod hello;
pub mod limits;
pub mod port;
pub mod settings;
#[doc(hidden)]
pub mod values;

/// The messages, clients and servers of package `pactum.v1`.
#[allow(
    missing_docs,
    unused_qualifications,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    reason = "generated"
)]
pub mod v1 {
    // proto/generator writes this file. As a module of its own, it would be changed by rustfmt.
    include!("../generated/pactum.v1.rs");
}

/// The encoded `google.protobuf.FileDescriptorSet` of package `pactum.v1`, for reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("../generated/pactum.v1.bin");

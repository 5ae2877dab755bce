//! The two streams as frames: their usual messages are read and written without the generated types.
//!
//! A committed transaction of two branches takes eleven messages. The many small allocations of the generated types
//! were more than half of Pactum's cost. Here the messages of an ordinary commit are converted directly between
//! bytes and the core's types. A frame is one encoded gRPC message, as [`v1`](crate::v1) defines it.
//!
//! * [`read`]: reads usual and well-formed messages. The caller decodes all others by the generated types and
//!   checks them by [`convert`](crate::convert): only there are messages refused.
//! * [`write`](mod@write): writes the same messages, with the same bytes as the generated types (a test compares).
//! * [`Codec`] passes frames through; the generated modules are the two services with it.
//!
//! There is no state here, and nothing here changes the protocol.

mod codec;
pub mod read;
pub mod write;

pub use codec::{Codec, Frame};

/// The two services with frames as the messages of their streams, from the same definition as in [`v1`](crate::v1).
#[allow(
    missing_docs,
    unused_qualifications,
    clippy::pedantic,
    clippy::default_constructed_unit_structs,
    clippy::allow_attributes_without_reason,
    reason = "generated"
)]
mod generated {
    include!("../generated/pactum.v1.ParticipantsService.rs");
    include!("../generated/pactum.v1.TransactionsService.rs");
}

pub use generated::{
    participants_service_client, participants_service_server, transactions_service_client,
    transactions_service_server,
};

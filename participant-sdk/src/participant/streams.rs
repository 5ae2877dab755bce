//! The streams to the coordinators: which are open, what travels on them, and who owns a transaction.

pub(super) mod absent;
mod attachment;
pub(super) mod batch;
pub(crate) mod members;
pub(super) mod owners;
pub(super) mod peers;
pub(crate) mod status;
mod stream;
pub(crate) mod wire;

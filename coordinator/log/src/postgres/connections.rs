//! Connections to the log's server: where they lead, how they are checked, and what counts as an answer.

pub(super) mod address;
pub(crate) mod answer;
pub(super) mod control;
pub(super) mod credentials;
pub(super) mod hosts;
pub(super) mod locks;
pub(super) mod pooler;
pub(super) mod session;

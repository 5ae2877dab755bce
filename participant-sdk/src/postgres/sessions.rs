//! Sessions at the database: how they are opened, checked and observed, and how SQL is sent on them.

pub(crate) mod backend;
pub(crate) mod checks;
pub(super) mod connections;
pub(crate) mod hex;
#[cfg(feature = "outbox")]
pub(crate) mod key_locks;
pub(crate) mod lock_waits;
pub(super) mod notices;
mod ping;
pub(super) mod pooler;
pub(crate) mod primary;
pub(super) mod problems;
pub(crate) mod sql;
pub(crate) mod warnings;

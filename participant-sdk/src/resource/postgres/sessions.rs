//! Sessions at the database: how they are opened, checked and observed, and how SQL is sent on them.

pub(super) mod backend;
pub(super) mod checks;
pub(super) mod connections;
pub(super) mod hex;
mod knock;
pub(super) mod lock_waits;
pub(super) mod notices;
pub(super) mod pooler;
pub(super) mod primary;
pub(super) mod problems;
pub(crate) mod sql;
pub(super) mod warnings;

//! What operators can see: transactions, branches, participants, the log and the audit. Nothing here changes anything.

mod audit;
pub(super) mod blocked;
pub(super) mod branches;
pub(super) mod config;
pub(super) mod early;
mod examine;
mod filter;
pub(super) mod find;
mod heuristics;
mod info;
mod log_status;
mod participants;
mod resolved;
pub(super) mod show;
pub(super) mod watch;
mod why;

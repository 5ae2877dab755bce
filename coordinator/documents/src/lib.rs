//! The JSON documents that both the command (`-o json`) and the console give out, made from the messages of the admin
//! service.
//!
//! Durations are in milliseconds, with the unit in the field's name. Times are in ISO 8601, ids are text, and hashes
//! are hexadecimal. Enum values that this version does not know are printed as `unknown`. Fields may be added, but
//! never renamed or removed (the command's `tests/shapes.rs` checks all of them).

#![allow(missing_docs, reason = "a field without a comment is the field of that name in the admin service")]

mod audit;
mod branch;
pub mod fields;
mod transaction;

pub use audit::{AuditEntryView, BrokenEntry};
pub use branch::{BlockedView, BranchView, FindingView, ReportView};
pub use transaction::{AbortView, LockView, NextView, PageView, STUCK_AFTER, StepView, TransactionView};

//! The crate `tracing`, with one difference: if the subscriber panics at a line, the line is dropped and the caller goes on.
//!
//! Even the usual subscriber, `tracing_subscriber::fmt`, panics when stderr is a closed pipe or a file on a full disk. That must
//! not end a task which is about to finish a prepared branch. All crates of Pactum get this crate under the name `tracing`, so
//! no line can be logged without the protection by mistake.
//!
//! This crate is a part of Pactum, and has no stable interface of its own.

use std::panic::{AssertUnwindSafe, catch_unwind};

#[doc(no_inline)]
pub use tracing::*;

/// Runs code that only logs, and ignores its panic.
pub fn or_drop(log: impl FnOnce()) {
    drop(catch_unwind(AssertUnwindSafe(log)));
}

#[doc(hidden)]
pub mod unprotected {
    pub use tracing::{debug, error, info, trace, warn};
}

/// As `tracing::error!`, but it never panics.
#[macro_export]
macro_rules! error {
    ($($line:tt)+) => { $crate::or_drop(|| $crate::unprotected::error!($($line)+)) };
}

/// As `tracing::warn!`, but it never panics.
#[macro_export]
macro_rules! warn {
    ($($line:tt)+) => { $crate::or_drop(|| $crate::unprotected::warn!($($line)+)) };
}

/// As `tracing::info!`, but it never panics.
#[macro_export]
macro_rules! info {
    ($($line:tt)+) => { $crate::or_drop(|| $crate::unprotected::info!($($line)+)) };
}

/// As `tracing::debug!`, but it never panics.
#[macro_export]
macro_rules! debug {
    ($($line:tt)+) => { $crate::or_drop(|| $crate::unprotected::debug!($($line)+)) };
}

/// As `tracing::trace!`, but it never panics.
#[macro_export]
macro_rules! trace {
    ($($line:tt)+) => { $crate::or_drop(|| $crate::unprotected::trace!($($line)+)) };
}

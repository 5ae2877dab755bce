//! The one list of the settings that a branch makes when it begins: its names, and its time limits.
//!
//! Each way of taking part sends them in the form that is cheapest for it. `opening.rs` has `SET LOCAL` commands, an owned session
//! has a prepared statement, and the gateway has one query. Declared statements keep the limits in their sessions.

use std::time::Duration;

use pactum_timers::sdk::ABANDONED_GRACE;

use super::settings::{Limits, milliseconds, shorter};
use crate::resource::options::BeginOptions;

/// The settings that get the branch's name, and the shorter one for its session.
pub(in crate::resource) const NAMES: [&str; 2] = ["pactum.branch", "application_name"];

/// The settings that get [`Limits::values`]. The statement timeout is last, because the server would start a timer for each
/// command after it.
pub(in crate::resource) const LIMITS: [&str; 3] =
    ["lock_timeout", "idle_in_transaction_session_timeout", "statement_timeout"];

impl Limits {
    /// The limits for work whose deadline is `left` from now. Where the session's `usual` limit is shorter, that one stays.
    pub(in crate::resource) fn of_branch(options: BeginOptions, left: Duration, usual: Self) -> Self {
        let usual_lock = if options.has_lock_timeout() { 0 } else { usual.lock };
        Self {
            lock: shorter(usual_lock, milliseconds(options.lock_time_max(left))),
            statement: shorter(usual.statement, milliseconds(left)),
            // The idle limit makes the server end the transaction, and free its locks, if this process hangs or loses its
            // connection.
            idle: shorter(usual.idle, milliseconds(left.saturating_add(ABANDONED_GRACE.get()))),
        }
    }

    /// The milliseconds, in the order of [`LIMITS`].
    pub(in crate::resource) fn values(self) -> [u32; 3] {
        [self.lock, self.idle, self.statement]
    }
}

/// Calls of `set_config` for all settings, whose values are the parameters from `$first` on. `limit` gets the name of a time limit
/// and its parameter, and returns the expression for its value.
pub(in crate::resource) fn set_all(first: usize, limit: fn(&str, String) -> String) -> String {
    let calls = NAMES.iter().chain(&LIMITS).zip(first..).map(|(name, number)| {
        let value =
            if LIMITS.contains(name) { limit(name, format!("${number}")) } else { format!("${number}") };
        format!("set_config('{name}', {value}, true)")
    });
    calls.collect::<Vec<_>>().join(", ")
}

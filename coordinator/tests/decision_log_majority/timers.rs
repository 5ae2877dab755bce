//! The timers with which no result depends on the speed of a server.

use std::time::Duration;

use pactum_timers::{NEVER, log, majority};

/// Lets the log wait for each server until it answers or refuses. A commit still returns when a majority has it.
pub(crate) fn be_patient() {
    for timer in [
        log::CONNECT_LIMIT_MAX,
        majority::COMPARE_RARELY,
        majority::COMPARE_SOON,
        majority::FULL_FOR,
        majority::LATE_ANSWER,
        majority::LATE_CONNECTION,
        majority::LATE_OPENING,
        majority::LATE_START,
        majority::NEEDED_ANSWER,
        majority::PROBE_WAIT,
        majority::SETTLING,
    ] {
        timer.set(NEVER);
    }
    // A server that is back gets the very next question.
    majority::REOPEN_PAUSE.set(Duration::ZERO);
}

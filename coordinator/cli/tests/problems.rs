//! The list of problems: `problem`, and what `status`, `check`, `doctor` and `participant list` show of it.

mod branches;
mod databases;
mod output;
mod processes;
mod statements;

use std::process::Command;
use std::time::Duration;

use pactum_timers::Timer;
use pactum_timers::coordinator::{FAILURES_CURED, NOTES_PERIOD, VANISHED_AFTER};
use serde_json::Value;

use crate::support::{Running, document_at, until};

const TIMERS: [(Timer, Duration); 3] = [
    (NOTES_PERIOD, Duration::from_millis(100)),
    (VANISHED_AFTER, Duration::from_secs(1)),
    (FAILURES_CURED, Duration::from_secs(1)),
];

/// Starts a command that keeps running, with short timers.
fn start(mut command: Command) -> Running {
    Running::start(command.envs([pactum_timers::variable(&TIMERS)]))
}

/// Starts a gateway on free ports, with these other options.
fn gateway(options: &[&str]) -> Running {
    start(crate::support::gateway(options))
}

/// Waits until the list of problems meets a condition, and returns it.
#[track_caller]
fn problems_when(admin: &str, holds: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    until("a list of problems", || {
        let problems = document_at(admin, &["problem", "list"])["problems"].as_array().unwrap().clone();
        if holds(&problems) { Ok(problems) } else { Err(problems) }
    })
}

/// Waits until there is exactly one problem and it meets a condition, and returns it.
#[track_caller]
fn only_problem(admin: &str, holds: impl Fn(&Value) -> bool) -> Value {
    problems_when(admin, |problems| matches!(problems, [only] if holds(only))).remove(0)
}

#[track_caller]
fn until_no_problem(admin: &str) {
    problems_when(admin, <[Value]>::is_empty);
}

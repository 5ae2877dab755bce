//! Tests the list of problems that coordinators keep for operators: the command `pactum problem`, and how `status`,
//! `check`, `doctor` and `participant list` show these problems. This file has the helpers that the tests share.

mod branches;
mod databases;
mod gateways;
mod jobs;
pub(crate) mod outage;
mod output;
mod processes;
mod statements;

use std::process::Command;
use std::time::Duration;

use pactum_timers::Timer;
use pactum_timers::coordinator::{NOTES_PERIOD, VANISHED_AFTER};
use serde_json::Value;

use crate::support::{Running, document_at, until};

const TIMERS: [(Timer, Duration); 2] =
    [(NOTES_PERIOD, Duration::from_millis(100)), (VANISHED_AFTER, Duration::from_secs(1))];

/// Starts a server command, such as a coordinator or a gateway, with the shortened timers of `TIMERS`.
fn start(mut command: Command) -> Running {
    Running::start(command.envs([pactum_timers::variable(&TIMERS)]))
}

/// Starts a gateway on free ports. `options` are added to its command line.
fn gateway(options: &[&str]) -> Running {
    start(crate::support::gateway(options))
}

/// Polls `pactum problem list` at the address `admin` until the list meets the condition, and returns the list.
#[track_caller]
fn problems_when(admin: &str, holds: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    until("a list of problems", || {
        let problems = document_at(admin, &["problem", "list"])["problems"].as_array().unwrap().clone();
        if holds(&problems) { Ok(problems) } else { Err(problems) }
    })
}

/// Waits until exactly one problem is listed and that problem meets the condition. Returns the problem.
#[track_caller]
fn only_problem(admin: &str, holds: impl Fn(&Value) -> bool) -> Value {
    problems_when(admin, |problems| matches!(problems, [only] if holds(only))).remove(0)
}

#[track_caller]
fn until_no_problem(admin: &str) {
    problems_when(admin, <[Value]>::is_empty);
}

//! The list of problems: `problem`, and what `status`, `check`, `doctor` and `participant list` show of it.

mod branches;
mod databases;
mod output;
mod processes;
mod statements;

use std::process::{Command, Output};
use std::time::Duration;

use pactum_timers::Timer;
use pactum_timers::coordinator::{FAILURES_CURED, NOTES_PERIOD, VANISHED_AFTER};
use serde_json::Value;

use crate::support::running::Running;
use crate::support::{LONG, ask_at, assert_exit, pactum, stdout};

const TIMERS: [(Timer, Duration); 3] = [
    (NOTES_PERIOD, Duration::from_millis(100)),
    (VANISHED_AFTER, Duration::from_secs(1)),
    (FAILURES_CURED, Duration::from_secs(1)),
];

/// Starts a command that keeps running, with short timers.
fn start(mut command: Command) -> Running {
    Running::spawn(command.envs([pactum_timers::variable(&TIMERS)]))
}

/// Starts a gateway on free ports, with these other options.
fn gateway(options: &[&str]) -> Running {
    start(pactum(&[&["gateway", "--listen=127.0.0.1:0", "--monitor-listen=127.0.0.1:0"], options].concat()))
}

fn admin(process: &Running) -> &str {
    process.1["admin"].as_str().unwrap()
}

#[track_caller]
fn json(output: &Output) -> Value {
    serde_json::from_str(&stdout(output)).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

/// Runs a command that must succeed, and returns its JSON.
#[track_caller]
fn document(admin: &str, args: &[&str]) -> Value {
    let output = ask_at(admin, &[args, &["-o", "json"]].concat());
    assert_exit(&output, 0);
    json(&output)
}

/// Waits until the list of problems meets a condition, and returns it.
#[track_caller]
fn problems_when(admin: &str, holds: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    let began = std::time::Instant::now();
    loop {
        let problems = document(admin, &["problem", "list"])["problems"].as_array().unwrap().clone();
        if holds(&problems) {
            return problems;
        }
        assert!(began.elapsed() < LONG, "waited in vain, and the last list was {problems:#?}");
        std::thread::sleep(Duration::from_millis(100));
    }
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

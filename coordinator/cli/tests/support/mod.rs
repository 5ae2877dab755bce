//! What the tests of the command share: how to run it, how to start servers with it, and how to read its JSON.

#![allow(dead_code, reason = "some parts are used only by tests that need a feature")]

mod files;
pub(crate) mod page;
mod running;
pub(crate) mod samples;
pub(crate) mod scripted;
pub(crate) mod scripted_problems;
mod site;
pub(crate) mod terminal;

use std::process::{Command, Stdio};
use std::time::Duration;

pub(crate) use pactum_test_kit::ran::{Ran, Run, children, column, find};
pub(crate) use pactum_test_kit::wait::{SOON, blocking as until};
use pactum_timers::{NEVER, Timer, majority};
use serde_json::Value;

pub(crate) use self::files::{
    Folder, PYTHON_PROGRAMS, chmod, in_repository, path_with, programs, python, read,
};
pub(crate) use self::running::{Running, end, first_line, get, send, wait};
pub(crate) use self::site::{Site, password, psql, server_with};

/// With these, a log on several servers leaves none out for being slow. One that is down refuses at once.
pub(crate) const NO_SERVER_IS_LATE: [(Timer, Duration); 6] = [
    (majority::LATE_ANSWER, NEVER),
    (majority::LATE_CONNECTION, NEVER),
    (majority::LATE_OPENING, NEVER),
    (majority::LATE_START, NEVER),
    (majority::NEEDED_ANSWER, NEVER),
    (majority::SETTLING, NEVER),
];

/// The first `count` of these cases of one rule, and all of them in `tests/full`.
pub(crate) fn first<T>(count: usize, cases: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    let is_full = std::env::var("PACTUM_SCALE").is_ok_and(|scale| scale == "full");
    cases.into_iter().take(if is_full { usize::MAX } else { count })
}

/// The command with a clean environment.
pub(crate) fn pactum(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pactum"));
    command.args(args).stdin(Stdio::null()).env("NO_COLOR", "1");
    command.envs([pactum_timers::variable(&NO_SERVER_IS_LATE)]);
    without_settings(&mut command);
    command
}

/// Removes what the test run has set from the environment: the command refuses variables that are no settings.
pub(crate) fn without_settings(command: &mut Command) {
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("PACTUM_")) {
        if !name.ends_with("_BIN") {
            command.env_remove(name);
        }
    }
    command.env_remove("RUST_LOG");
}

/// Builds a program of the examples that the manual uses, beside the command, if the workspace's tests have not done so.
pub(crate) fn build_example(name: &str) {
    let place = programs().join(name);
    if !place.exists() {
        let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        let built = Command::new(cargo)
            .args(["build", "--locked", "-p", "pactum-examples", "--features", "tutorial", "--bin", name])
            .current_dir(env!("CARGO_MANIFEST_DIR"))
            .status();
        assert!(built.unwrap().success() && place.exists(), "the example cannot be built");
    }
}

/// `pactum serve` on free ports, with this log and these other options. It prints its addresses as JSON.
pub(crate) fn serve(log: &str, more: &[&str]) -> Command {
    let args = ["serve", "--log", log, "--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"];
    pactum(&[&args[..], &["-o", "json"], more].concat())
}

/// `pactum gateway` on free ports, with these other options. It prints its addresses as JSON.
pub(crate) fn gateway(more: &[&str]) -> Command {
    let args = ["gateway", "--listen", "127.0.0.1:0", "--monitor-listen", "127.0.0.1:0", "-o", "json"];
    pactum(&[&args, more].concat())
}

/// A [`gateway`] with a coordinator inside, on this log. Each database is given as `NAME=URL`.
pub(crate) fn gateway_on(log: &str, databases: &[&str]) -> Command {
    let mut command = gateway(&["--log", log, "--admin-listen", "127.0.0.1:0"]);
    command.args(databases.iter().flat_map(|database| ["--database", database]));
    command
}

/// `pactum relay` for the destination `events` of this database. It prints its addresses as JSON.
pub(crate) fn relay(database: &str, to: &str, more: &[&str]) -> Command {
    let args = ["relay", "--database", database, "--destination", "events", "--to", to, "-o", "json"];
    pactum(&[&args, more].concat())
}

/// Runs the command until it ends.
pub(crate) fn run(args: &[&str]) -> Ran {
    pactum(args).run()
}

/// Like [`run`], with these lengths of timers.
pub(crate) fn run_with(timers: &[(Timer, Duration)], args: &[&str]) -> Ran {
    let timers = [&NO_SERVER_IS_LATE, timers].concat();
    pactum(args).envs([pactum_timers::variable(&timers)]).run()
}

/// Runs the command with the coordinator at this admin address, which may be slow to answer.
pub(crate) fn ask_at(server: &str, args: &[&str]) -> Ran {
    let patience = [("PACTUM_TIMEOUT", "1m"), ("PACTUM_CONNECT_TIMEOUT", "1m")];
    pactum(args).args(["--server", server]).envs(patience).run()
}

/// Like [`run`], for a command that must succeed. Returns its JSON.
#[track_caller]
pub(crate) fn document(args: &[&str]) -> Value {
    run(&[args, &["-o", "json"]].concat()).exits(0).json()
}

/// Like [`ask_at`], for a command that must succeed. Returns its JSON.
#[track_caller]
pub(crate) fn document_at(server: &str, args: &[&str]) -> Value {
    ask_at(server, &[args, &["-o", "json"]].concat()).exits(0).json()
}

/// What a message asks to run: the indented lines under the line that has these words.
pub(crate) fn step(message: &str, words: &str) -> String {
    let after = message.lines().skip_while(|line| !line.contains(words)).skip(1);
    let lines: Vec<&str> = after.take_while(|line| line.starts_with("    ")).collect();
    assert!(!lines.is_empty(), "{message}");
    lines.join("\n")
}

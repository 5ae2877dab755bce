//! Runs the command, and coordinators as separate processes.

#![allow(dead_code, reason = "each test file uses a part of it")]

pub(crate) mod page;
pub(crate) mod running;
pub(crate) mod samples;
pub(crate) mod scripted;
pub(crate) mod scripted_problems;
pub(crate) mod terminal;

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::Duration;

pub(crate) use pactum_process::wait::{SOON as LONG, blocking as until};
use pactum_timers::{NEVER, Timer, majority};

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
    let place = Path::new(env!("CARGO_BIN_EXE_pactum")).with_file_name(name);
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

/// Runs the command until it ends.
pub(crate) fn run(args: &[&str]) -> Output {
    pactum(args).output().unwrap()
}

/// The same with these lengths of timers.
pub(crate) fn run_with(timers: &[(Timer, Duration)], args: &[&str]) -> Output {
    let timers = [&NO_SERVER_IS_LATE, timers].concat();
    pactum(args).envs([pactum_timers::variable(&timers)]).output().unwrap()
}

/// Runs the command with the coordinator at this admin address, which may be slow to answer.
pub(crate) fn ask_at(server: &str, args: &[&str]) -> Output {
    let patience = [("PACTUM_TIMEOUT", "1m"), ("PACTUM_CONNECT_TIMEOUT", "1m")];
    pactum(args).args(["--server", server]).envs(patience).output().unwrap()
}

pub(crate) fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

pub(crate) fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

/// What a message asks to run: the indented lines under the line that has these words.
pub(crate) fn step(message: &str, words: &str) -> String {
    let after = message.lines().skip_while(|line| !line.contains(words)).skip(1);
    let lines: Vec<&str> = after.take_while(|line| line.starts_with("    ")).collect();
    assert!(!lines.is_empty(), "{message}");
    lines.join("\n")
}

/// Checks the exit code. If it differs, the panic message has the command's output.
#[track_caller]
pub(crate) fn assert_exit(output: &Output, code: i32) {
    assert_eq!(output.status.code(), Some(code), "stdout:\n{}\nstderr:\n{}", stdout(output), stderr(output));
}

/// A coordinator in a separate process. It is stopped when dropped.
pub(crate) struct Coordinator {
    pub(crate) child: Child,
    pub(crate) public: String,
    pub(crate) admin: String,
}

impl Coordinator {
    /// Starts `pactum dev` on free ports, with its log in this directory.
    pub(crate) fn dev(directory: &Path) -> Self {
        let data = directory.join("data").display().to_string();
        Self::start(pactum(&["dev", "--random-ports", "--data", &data, "-o", "json"]))
    }

    /// Starts a command that prints its addresses as JSON.
    pub(crate) fn start(mut command: Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        let addresses: serde_json::Value = serde_json::from_str(&line).unwrap_or_else(|error| {
            drop(child.kill());
            panic!("{error}: {line:?}")
        });
        let address = |key: &str| addresses[key].as_str().unwrap().to_owned();
        Self { public: address("public"), admin: address("admin"), child }
    }

    /// Runs the command with this coordinator.
    pub(crate) fn ask(&self, args: &[&str]) -> Output {
        ask_at(&self.admin, args)
    }

    pub(crate) fn signal(&self, signal: rustix::process::Signal) {
        send(&self.child, signal);
    }

    /// Waits until the process has ended.
    pub(crate) fn ended(&mut self) -> ExitStatus {
        wait(&mut self.child)
    }
}

impl Drop for Coordinator {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

pub(crate) fn send(child: &Child, signal: rustix::process::Signal) {
    let pid = rustix::process::Pid::from_child(child);
    pactum_process::send(pid, signal).unwrap();
}

/// Waits until a process has ended.
pub(crate) fn wait(child: &mut Child) -> ExitStatus {
    until("the process has ended", || child.try_wait().unwrap())
}

//! The tests of the measurements, as one program.

#![allow(clippy::unwrap_used, reason = "a helper of tests may panic like the test itself")]

mod faults;
mod floors;

use std::process::{Command, Stdio};

use pactum_test_kit::ran::{Ran, Run as _};
use serde_json::Value;

fn command(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pactum-benches"));
    command.args(args).stdin(Stdio::null()).env("NO_COLOR", "1");
    command
}

fn run(args: &[&str]) -> Ran {
    command(args).run()
}

/// The JSON of a measurement that must succeed.
#[track_caller]
fn document(args: &[&str]) -> Value {
    run(&[args, &["-o", "json"]].concat()).exits(0).json()
}

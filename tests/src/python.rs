//! The Python SDK for tests, installed as users do it.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// Runs the command, and returns what it prints.
///
/// # Panics
/// The command fails.
pub fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| {
        panic!("{command:?}: {error}; install Python 3 with venv (Debian: apt-get install python3-venv)")
    });
    let text =
        [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned()).concat();
    assert!(output.status.success(), "{command:?}: {}\n{text}", output.status);
    text
}

/// The directory of the package.
///
/// # Panics
/// Never: this package has a parent directory.
pub fn package() -> PathBuf {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().expect("this package has a parent directory").join("participant-sdk/python")
}

/// Returns the programs of the environment that all tests share. `tests/python/environment` makes or refreshes it.
///
/// # Panics
/// Python is missing, or the package cannot be installed.
pub fn installed() -> &'static Path {
    static PROGRAMS: OnceLock<PathBuf> = OnceLock::new();
    PROGRAMS.get_or_init(|| {
        let printed = run(&mut Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/python/environment")));
        // Warnings of pip may follow.
        printed.lines().next().expect("it prints a directory").into()
    })
}

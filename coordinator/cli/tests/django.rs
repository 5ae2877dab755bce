//! The tests of the package for Django, with this command as their gateway.

use std::process::Command;

use crate::gateway::PYTHON;
use crate::support::stdout;

/// The least number of tests that must run.
const TESTS: usize = 250;

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs Django: tests/run all")]
fn the_package_passes_its_tests() {
    let output = Command::new(&*PYTHON)
        .args(["-m", "pytest", "-p", "no:cacheprovider", "--quiet"])
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../participant-sdk/django"))
        .envs([("PYTHONDONTWRITEBYTECODE", "1"), ("PACTUM", env!("CARGO_BIN_EXE_pactum"))])
        .stderr(std::process::Stdio::inherit())
        .output()
        .unwrap();
    let text = stdout(&output);
    let passed = text.lines().rev().find_map(|line| line.split_once(" passed")?.0.parse::<usize>().ok());
    assert!(output.status.success() && passed >= Some(TESTS), "{text}");
}

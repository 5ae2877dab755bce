//! A run of the gauntlet as a test of its own.

use std::process::Command;

use serde_json::Value;

/// What the gauntlet has counted.
#[derive(Debug)]
pub struct Outcome(Value);

impl Outcome {
    /// Runs the program and reads its report, the last line that it prints.
    ///
    /// # Panics
    /// The run failed or missed its minimums in `tests/gate.txt`, or something was lost, done twice or left in doubt.
    #[expect(clippy::print_stdout, reason = "the counts are part of the output of a run")]
    pub fn of(program: &str, arguments: &[&str]) -> Self {
        let output = Command::new(program).args(arguments).args(["-o", "json"]).output();
        let output = output.expect("the gauntlet starts");
        let text = String::from_utf8_lossy(&output.stdout);
        // Both are shown if the test fails: the progress ends with a description of each violation.
        println!("{}{text}", String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success(), "gauntlet {arguments:?} ended with {}", output.status);
        let report = text.lines().last().and_then(|line| serde_json::from_str(line).ok());
        let outcome = Self(report.expect("its last line is a report"));
        assert_eq!((outcome.count("violations"), outcome.count("left_in_doubt")), (0, 0));
        outcome
    }

    /// # Panics
    /// The report has no such number.
    pub fn count(&self, name: &str) -> u64 {
        self.0[name].as_u64().unwrap_or_else(|| panic!("{name} in {}", self.0))
    }
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

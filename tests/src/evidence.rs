//! Counters in which tests record how much they have executed, such as the number of commits. The test runner fails if
//! a counter stays below its minimum in `tests/gate.txt`, so a test cannot pass by doing nothing.

use std::io::Write as _;

/// A query that counts the commits in the decision log that had a *last branch*: a branch that wrote the decision in
/// its own local transaction, instead of being prepared. The text `/+0/+0` marks such a branch.
pub(crate) const COUNT_LAST_BRANCHES: &str =
    "SELECT count(*) FROM pactum.decisions WHERE strpos(branches, '/+0/+0') > 0";

/// Adds `value` to the counter `layer.counter`, by appending a line to the file that the environment variable
/// `PACTUM_EVIDENCE` names. Does nothing if that variable is not set.
///
/// # Panics
/// The file cannot be written.
pub fn count(layer: &str, counter: &str, value: usize) {
    if let Some(path) = std::env::var_os("PACTUM_EVIDENCE") {
        let mut file =
            std::fs::File::options().create(true).append(true).open(path).expect("it can be written");
        file.write_all(format!("{layer} {counter} {value}\n").as_bytes()).expect("it can be written");
    }
}

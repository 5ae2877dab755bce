//! The counters with which a test shows how much it has executed. `tests/gate.txt` has their minimums.

use std::io::Write as _;

/// Counts the commits in a log that a branch has written together with its work.
pub(crate) const COUNT_LAST_BRANCHES: &str =
    "SELECT count(*) FROM pactum.decisions WHERE strpos(branches, '/+0/+0') > 0";

/// Adds to a counter, in the file that the runner names in `PACTUM_EVIDENCE`.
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

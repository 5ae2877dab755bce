//! The tests of the package for Django, with this command as their gateway.

use std::process::Stdio;

use crate::support::{Run as _, python};

/// The least number of tests that must run.
const TESTS: usize = 250;

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs Django: tests/run all")]
fn the_package_passes_its_tests() {
    let report = tempfile::NamedTempFile::new().unwrap();
    let mut pytest = python("participant-sdk/django");
    pytest.args(["-m", "pytest", "-p", "no:cacheprovider", "--quiet", "--junit-xml"]).arg(report.path());
    // The runner stops a job that shows no progress.
    pytest.stdout(Stdio::inherit()).run().exits(0);
    let report = std::fs::read_to_string(report).unwrap();
    assert!(report.matches("<testcase ").count() - report.matches("<skipped ").count() >= TESTS, "{report}");
}

//! The tests of the package for Django, with this command as their gateway.

use crate::support::{Run as _, python};

/// The least number of tests that must run.
const TESTS: usize = 250;

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs Django: tests/run all")]
fn the_package_passes_its_tests() {
    let output =
        python("participant-sdk/django").args(["-m", "pytest", "-p", "no:cacheprovider", "--quiet"]).run();
    let passed =
        output.stdout.lines().rev().find_map(|line| line.split_once(" passed")?.0.parse::<usize>().ok());
    assert!(output.status.success() && passed >= Some(TESTS), "{output:?}");
}

//! Items of the first released SDK that are now re-exported from `pactum-proto`, where cargo-semver-checks does not
//! find them.

use std::time::Duration;

use pactum::context::{BRANCHES_MAX, CONTEXT_HEADER, ENLISTED_HEADER, HeaderError, TIME_LEFT_MAX};

#[test]
fn the_names_and_limits_of_the_headers_keep_their_paths() {
    assert_eq!((CONTEXT_HEADER, ENLISTED_HEADER), ("pactum-context", "pactum-enlisted"));
    assert_eq!((BRANCHES_MAX, TIME_LEFT_MAX), (64_usize, Duration::from_hours(1)));
    let error: &dyn std::error::Error = &HeaderError { header: CONTEXT_HEADER, rule: "too long" };
    assert_eq!(error.to_string(), "header pactum-context is malformed: too long");
}

//! Starts the tests in `tests/runbooks`, which follow the manual with two gateways and a relay.

use std::process::Stdio;

use crate::support::{Run as _, python};

fn follow(runbook: &str) {
    let mut tests = python("tests");
    tests.args(["-m", "unittest", &format!("runbooks.test_{runbook}")]);
    // A test says on stdout that this machine cannot run it.
    tests.stdout(Stdio::inherit()).run().exits(0).omits("Ran 0 tests");
}

macro_rules! runbooks {
    ($($name:ident),*) => {$(
        #[test]
        #[cfg_attr(not(feature = "all-tests"), ignore = "needs Python: tests/run all")]
        fn $name() {
            follow(stringify!($name).trim_start_matches("r#"));
        }
    )*};
}

runbooks!(
    backup,
    defaults,
    earlier_copy,
    failover,
    full_disk,
    sinks,
    r#move,
    on_call,
    order,
    outages,
    released_work,
    replacement,
    restore,
    snapshots,
    tools,
    two_primaries
);

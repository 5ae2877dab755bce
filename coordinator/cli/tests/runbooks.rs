//! Starts the tests in `tests/runbooks`, which follow the manual with two gateways and a relay.

use std::process::{Command, Stdio};

use crate::gateway::PYTHON;
use crate::support::stderr;

fn follow(runbook: &str) {
    let output = Command::new(&*PYTHON)
        .args(["-B", "-m", "unittest", &format!("runbooks.test_{runbook}")])
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests"))
        .env("PACTUM", env!("CARGO_BIN_EXE_pactum"))
        // A test says there that this machine cannot run it.
        .stdout(Stdio::inherit())
        .output()
        .unwrap();
    let text = stderr(&output);
    assert!(output.status.success() && !text.contains("Ran 0 tests"), "{text}");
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
    failover,
    full_disk,
    sinks,
    r#move,
    on_call,
    order,
    outages,
    replacement,
    restore,
    snapshots,
    tools,
    two_primaries
);

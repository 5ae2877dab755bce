//! Runs the Python test suite `tests/serial` from cargo. That suite runs random transactions concurrently, and checks
//! that their result equals that of some serial order, even if a lock in one database protects rows in another.

use std::path::Path;
use std::process::Command;

use pactum_tests::python::{installed, run};

#[test]
fn concurrent_programs_have_the_effect_of_a_serial_run() {
    let service = Path::new(env!("CARGO_BIN_EXE_pactum-tests-serial"));
    let pactum = service.with_file_name("pactum");
    assert!(pactum.exists(), "{} is missing: cargo build -p pactum-cli", pactum.display());

    run(Command::new(installed().join("python"))
        .args(["-B", "-m", "serial", "--logs", concat!(env!("CARGO_TARGET_TMPDIR"), "/serial")])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .env("PACTUM", pactum)
        .env("PACTUM_SERIAL", service));
}

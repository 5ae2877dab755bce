//! The Python SDK: its tests, with real coordinators, databases and services in both languages.

use std::process::{Command, Stdio};

use pactum_postgres_server::{PgBouncer, PoolMode};
use pactum_test_kit::postgres;
use pactum_tests::python::{installed, package, run};

/// The least number of tests that must run.
const TESTS: usize = 100;

#[test]
fn the_python_sdk_passes_its_tests() {
    let (package, programs) = (package(), installed());
    let server = postgres::own(&[("shared_preload_libraries", "pg_stat_statements")]);
    let standby = server.standby("python").unwrap();
    let [session, transaction] =
        [PoolMode::Session, PoolMode::Transaction].map(|mode| PgBouncer::start(&server, mode, &[]).unwrap());
    // pytest itself leaves its directories behind.
    let temporary = tempfile::tempdir().unwrap();
    let report = temporary.path().join("report.xml");
    run(Command::new(programs.join("pytest"))
        .args(["-p", "no:cacheprovider", "--quiet", "--durations=5", "--basetemp"])
        .arg(temporary.path().join("pytest"))
        .arg("--junit-xml")
        .arg(&report)
        // The runner stops a job that shows no progress.
        .stdout(Stdio::inherit())
        .current_dir(&package)
        // Nothing is written into the source tree.
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("PACTUM_TEST_ROLE", env!("CARGO_BIN_EXE_pactum-tests-role"))
        .env("PACTUM_TEST_PORTS", format!("{} {} {}", standby.port(), session.port(), transaction.port()))
        .env("PACTUM_TEST_POSTGRES", postgres::database(&server, "python")));
    let report = std::fs::read_to_string(report).unwrap();
    assert!(report.matches("<testcase ").count() - report.matches("<skipped ").count() >= TESTS, "{report}");
}

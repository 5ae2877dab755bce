//! Runs all commands of docs/reference/http.md in one shell, as they are written. Only the addresses are replaced, and `cargo`
//! does nothing, because the programs are built already.

use std::fs::read_to_string;
use std::os::unix::fs::symlink;

use pactum_test_kit::Psql as _;
use pactum_test_kit::postgres;

use crate::support::page::{blocks, run_script, with_addresses};
use crate::support::{Folder, PYTHON_PROGRAMS, build_example, in_repository, path_with, programs};

const PAGE: &str = include_str!("../../../docs/reference/http.md");

/// Replaces the names of transactions by `…`, as on the page.
fn without_names(printed: &str) -> String {
    let is_name =
        |part: &str| part.len() == 65 && part.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit());
    printed.split('"').map(|part| if is_name(part) { "…" } else { part }).collect::<Vec<_>>().join("\"")
}

/// Runs the page with new databases, and checks its output and the balances.
fn check(page: &str) {
    build_example("bank");
    let server = postgres::own(&[("max_prepared_transactions", "20")]);
    let directory = Folder::new();
    for part in ["examples", "participant-sdk"] {
        symlink(in_repository(part), directory.path().join(part)).unwrap();
    }

    let url = server.superuser_url();
    let free = [(); 3].map(|()| pactum_process::free_port().to_string());
    let replaced = [
        ("postgres://postgres:secret@localhost", url.rsplit_once('/').unwrap().0),
        ("7600", &free[0]),
        ("8001", &free[1]),
        ("8002", &free[2]),
    ];
    let commands = with_addresses(&blocks(page, "sh"), &replaced);

    let variables = [
        ("PATH", path_with(&[programs(), server.bin()])),
        ("SHARED_PYTHON", PYTHON_PROGRAMS.display().to_string()),
        ("PACTUM_LISTEN", format!("127.0.0.1:{}", free[0])),
        ("PACTUM_ADMIN_LISTEN", "127.0.0.1:0".to_owned()),
    ];
    let ran = run_script(&format!("cargo() {{ :; }}\n{commands}"), directory.path(), &variables);

    let logs = ["target/pactum.log", "target/python.log"].map(|log| read_to_string(directory.file(log)));
    let errors = format!("{}\n{}", ran.stderr, logs.map(Result::unwrap_or_default).join("\n"));
    assert_eq!(without_names(&ran.stdout), blocks(page, "text"), "{errors}");
    assert!(ran.status.success(), "{errors}");
    assert_eq!(
        ["bank_a", "bank_b"].map(|bank| server.sql(bank, "SELECT balance FROM account")),
        ["95", "105"]
    );
}

/// The two commands that install the Python SDK are left to the next test.
#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs the Python SDK: tests/run all")]
fn curl_moves_money_between_two_services_as_the_manual_says() {
    let (before, rest) = PAGE.split_once("python3 -m venv target/venv\ntarget/venv/bin/pip install").unwrap();
    let (_, after) = rest.split_once('\n').unwrap();
    check(&format!("{before}mkdir target\nPATH=$SHARED_PYTHON:$PATH\n{after}"));
}

/// This also shows that the SDK needs no package that only its tests install.
#[test]
#[ignore = "tests/full package"]
fn the_python_sdk_is_installed_as_the_manual_says() {
    check(PAGE);
}

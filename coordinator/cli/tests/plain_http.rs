//! Runs all commands of docs/http.md in one shell, as they are written. Only the addresses are replaced, and `cargo`
//! does nothing, because the programs are built already.

use std::fs::read_to_string;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, ExitStatus};

use pactum_postgres_server::PostgresServer;

use crate::support::page::{Ran, blocks, run_script, with_addresses};

const PAGE: &str = include_str!("../../../docs/http.md");

/// Replaces the names of transactions by `…`, as on the page.
fn without_names(printed: &str) -> String {
    let is_name =
        |part: &str| part.len() == 65 && part.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit());
    printed.split('"').map(|part| if is_name(part) { "…" } else { part }).collect::<Vec<_>>().join("\"")
}

/// The programs of the Python environment that all tests share.
fn shared_python() -> String {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/python/environment");
    let output = Command::new(script).output().unwrap();
    crate::support::assert_exit(&output, 0);
    crate::support::stdout(&output).trim_end().to_owned()
}

/// What came of the page's commands.
struct Played {
    printed: String,
    /// Of the commands and the services.
    errors: String,
    ended: ExitStatus,
    server: PostgresServer,
}

/// Runs the page with new databases.
fn play(page: &str) -> Played {
    let server = PostgresServer::start_with(&[("max_prepared_transactions", "20")]).unwrap();
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().unwrap();
    let directory = tempfile::tempdir().unwrap();
    for part in ["examples", "participant-sdk"] {
        symlink(repository.join(part), directory.path().join(part)).unwrap();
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

    let programs = Path::new(env!("CARGO_BIN_EXE_pactum")).parent().unwrap();
    let path = std::env::var("PATH").unwrap();
    let variables = [
        ("PATH", format!("{}:{}:{path}", programs.display(), server.bin().display())),
        ("SHARED_PYTHON", shared_python()),
        ("PACTUM_LISTEN", format!("127.0.0.1:{}", free[0])),
        ("PACTUM_ADMIN_LISTEN", "127.0.0.1:0".to_owned()),
    ];
    let Ran { printed, errors, ended } =
        run_script(&format!("cargo() {{ :; }}\n{commands}"), directory.path(), &variables);
    let logs = ["target/pactum.log", "target/python.log"].map(|log| directory.path().join(log));
    let errors = [errors].into_iter().chain(logs.map(|log| read_to_string(log).unwrap_or_default()));
    let errors = errors.collect::<Vec<_>>().join("\n");
    Played { printed: without_names(&printed), errors, ended, server }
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

fn check(page: &str) {
    crate::support::build_example("bank");
    let Played { printed, errors, ended, server } = play(page);
    assert_eq!(printed, blocks(page, "text"), "{errors}");
    assert!(ended.success(), "{errors}");
    for (database, balance) in [("bank_a", "95"), ("bank_b", "105")] {
        assert_eq!(
            server.psql(database, "SELECT balance FROM account").unwrap().trim(),
            balance,
            "{database}"
        );
    }
}

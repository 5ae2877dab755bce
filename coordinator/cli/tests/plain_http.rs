//! Runs all commands of docs/http.md in one shell, as they are written. Only the addresses are replaced, and `cargo`
//! does nothing, because the programs are built already.

use std::fs::{File, read_to_string};
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitStatus};

use pactum_postgres_server::PostgresServer;
use rustix::process::{Pid, Signal, kill_process_group};

const PAGE: &str = include_str!("../../../docs/http.md");

/// The content of all blocks of this kind, in order.
fn blocks(page: &str, kind: &str) -> String {
    let begin = format!("```{kind}\n");
    page.split(&begin).skip(1).map(|block| block.split("```").next().unwrap()).collect()
}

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

    let mut commands = blocks(page, "sh");
    let url = server.superuser_url();
    let free = [(); 3].map(|()| pactum_process::free_port().to_string());
    let replaced = [
        ("postgres://postgres:secret@localhost", url.rsplit_once('/').unwrap().0),
        ("7600", &free[0]),
        ("8001", &free[1]),
        ("8002", &free[2]),
    ];
    // In two steps, since an address may contain the digits of another one.
    for (place, (written, _)) in replaced.iter().enumerate() {
        assert!(commands.contains(written), "{written} is not on the page");
        commands = commands.replace(written, &format!("<{place}>"));
    }
    for (place, (_, actual)) in replaced.iter().enumerate() {
        commands = commands.replace(&format!("<{place}>"), actual);
    }

    let programs = Path::new(env!("CARGO_BIN_EXE_pactum")).parent().unwrap();
    let path = std::env::var("PATH").unwrap();
    let (printed, errors) = (directory.path().join("printed"), directory.path().join("errors"));
    // A group of its own, so that the services end with it.
    let mut shell = Command::new("sh");
    crate::support::without_settings(&mut shell);
    let mut shell = shell
        .args(["-ec", &format!("cargo() {{ :; }}\n{commands}")])
        .current_dir(directory.path())
        .env("PATH", format!("{}:{}:{path}", programs.display(), server.bin().display()))
        .env("SHARED_PYTHON", shared_python())
        .env("PACTUM_LISTEN", format!("127.0.0.1:{}", free[0]))
        .env("PACTUM_ADMIN_LISTEN", "127.0.0.1:0")
        .stdout(File::create(&printed).unwrap())
        .stderr(File::create(&errors).unwrap())
        .process_group(0)
        .spawn()
        .unwrap();
    let ended = shell.wait().unwrap();
    // There is nobody left if the first command has failed.
    kill_process_group(Pid::from_child(&shell), Signal::KILL).ok();
    let logs = ["target/pactum.log", "target/python.log"].map(|log| directory.path().join(log));
    let errors = [errors].into_iter().chain(logs).map(|log| read_to_string(log).unwrap_or_default());
    let errors = errors.collect::<Vec<_>>().join("\n");
    Played { printed: without_names(&read_to_string(printed).unwrap()), errors, ended, server }
}

/// The two commands that install the Python SDK are left to the next test.
#[test]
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

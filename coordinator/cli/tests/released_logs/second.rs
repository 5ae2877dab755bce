//! What the second released version stored. `tests/compat/9d839cd/README.md` describes it.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use pactum_postgres_server::PostgresServer;
use serde_json::Value;
use tempfile::TempDir;

use super::servers::Servers;
use super::{copy_of, document, fixture, log_status, outcomes};
use crate::support::{Coordinator, assert_exit, pactum, run, serve, stdout};

pub(super) fn sample(name: &str) -> PathBuf {
    fixture("9d839cd").join(name)
}

/// A value from `expected.env`.
fn expected(log: &str, what: &str) -> String {
    let all = fs::read_to_string(sample("expected.env")).unwrap();
    all.lines().find_map(|line| line.strip_prefix(&format!("{log}_{what}="))).unwrap().to_owned()
}

/// A directory with the settings, the identities, and the token of the operator `sample`.
fn settings() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, content: &[u8]| {
        let file = directory.path().join(name);
        fs::write(&file, content).unwrap();
        fs::set_permissions(file, fs::Permissions::from_mode(0o600)).unwrap();
    };
    for name in ["pactum.toml", "identities.toml", "identities-certificates.toml"] {
        write(name, &fs::read(sample(name)).unwrap());
    }
    write("token", b"sample-token-that-protects-nothing-0123456789");
    directory
}

/// Starts a coordinator with the old settings, and reads what each of the logs holds.
fn assert_is_read(name: &str, log: &str) {
    let settings = settings();
    let mut command = serve(log, &["--config", "pactum.toml"]);
    command.current_dir(&settings);
    let mut coordinator = Coordinator::start(command);
    let token = settings.path().join("token").display().to_string();
    let ask = |args: &[&str]| document(&coordinator, &[args, &["--token-file", &token]].concat());
    let show = |what| ask(&["tx", "show", &expected(name, what)]);

    assert!(!coordinator.ask(&["audit", "list"]).status.success(), "the identities apply");
    assert_eq!(ask(&["status"])["cluster"], expected(name, "cluster"));
    let committed = show("committed");
    assert_eq!((&committed["state"], &committed["labels"]["account"]), (&"committed".into(), &"2".into()));
    assert_eq!(show("aborted")["state"], "aborted");
    assert!(outcomes(&show("heuristic")).contains(&("bank-b", Some("heuristic_aborted"))));
    let heuristics = ask(&["heuristic", "list"]).to_string();
    assert!(
        heuristics.contains(&expected(name, "heuristic")) && heuristics.contains("aborted\""),
        "{heuristics}"
    );
    let audit = ask(&["audit", "list"]);
    let entries = audit["entries"].as_array().unwrap();
    assert_eq!(
        entries.iter().filter(|entry| entry["reason"] == "sample: Jürgen's abort").count(),
        4,
        "{audit}"
    );
    assert_eq!(ask(&["audit", "verify", "--expect", &expected(name, "audit")])["whole"], true);

    coordinator.signal(rustix::process::Signal::TERM);
    assert!(coordinator.ended().success());
}

#[test]
fn settings_and_identities_are_read() {
    let settings = settings();
    let succeed = |args: &[&str]| {
        let output = pactum(args).current_dir(&settings).output().unwrap();
        assert_exit(&output, 0);
        stdout(&output)
    };
    succeed(&["config", "check", "--config", "pactum.toml", "--log", "sqlite:log.db"]);
    let listed = succeed(&["token", "list", "--file", "identities-certificates.toml", "-o", "json"]);
    let listed: Value = serde_json::from_str(&listed).unwrap();
    let tokens = listed["tokens"].as_array().unwrap();
    let mut names: Vec<_> = tokens.iter().map(|token| token["name"].as_str().unwrap()).collect();
    names.sort_unstable();
    assert_eq!(names, ["dashboard", "kitchen", "menu", "sample", "stock"]);
}

#[test]
fn an_embedded_log_is_read() {
    let directory = copy_of(&sample("sqlite"));
    assert_is_read("sqlite", &format!("sqlite:{}", directory.path().join("log.db").display()));
}

#[test]
fn a_log_on_one_server_is_read_from_a_dump() {
    let server = PostgresServer::start().unwrap();
    let log = server.create_database("log").unwrap();
    server.run_script("log", &sample("single.sql")).unwrap();
    assert_exit(&run(&["log", "doubt", "--log", &log, "--reason", "restored sample"]), 0);
    assert_is_read("single", &log);
}

#[test]
fn a_log_on_three_servers_is_read_and_its_prepared_branch_commits() {
    let servers = Servers::from_dumps();
    assert_is_read_and_commits(&servers);
    if servers.can_open_data_folders() {
        servers.switch_to_data_folders();
        assert_is_read_and_commits(&servers);
    }
}

fn assert_is_read_and_commits(servers: &Servers) {
    let number = |database, sql| servers.bank.psql(database, sql).unwrap().parse::<u32>().unwrap();
    let prepared = || number("b", "SELECT count(*) FROM pg_prepared_xacts");
    let total = |database| number(database, "SELECT sum(balance) FROM accounts");
    let log = servers.log();
    assert_is_read("majority", &log);
    let status = log_status(&log);
    assert!(status["incarnations"].as_array().unwrap().iter().all(|one| one["doubted"] == false), "{status}");
    assert_eq!(prepared(), 1);

    let (gid, bank) = (expected("majority", "prepared"), servers.bank.url("b"));
    assert_exit(
        &run(&["branch", "finish", &gid, "--database", &bank, "--log", &log, "--reason", "test", "--yes"]),
        0,
    );
    assert_eq!(prepared(), 0);
    assert_eq!(number("b", "SELECT balance FROM accounts WHERE id = 99"), 1007);
    assert_eq!(total("a") + total("b"), 200_000);
}

//! What the second released version stored. `tests/compat/9d839cd/README.md` describes it.

use std::fs;
use std::path::PathBuf;

use pactum_test_kit::Psql as _;
use rustix::process::Signal;

use super::servers::Servers;
use super::{fixture, log_status, outcomes};
use crate::support::{Folder, Run as _, Running, column, pactum, run, serve, server_with};

pub(super) fn sample(name: &str) -> PathBuf {
    fixture("9d839cd").join(name)
}

/// A value from `expected.env`.
fn expected(log: &str, what: &str) -> String {
    let all = fs::read_to_string(sample("expected.env")).unwrap();
    all.lines().find_map(|line| line.strip_prefix(&format!("{log}_{what}="))).unwrap().to_owned()
}

/// A directory with the settings, the identities, and the token of the operator `sample`.
fn settings() -> Folder {
    let directory = Folder::new();
    for name in ["pactum.toml", "identities.toml", "identities-certificates.toml"] {
        directory.write_with(0o600, name, fs::read(sample(name)).unwrap());
    }
    directory.write_with(0o600, "token", "sample-token-that-protects-nothing-0123456789");
    directory
}

/// Starts a coordinator with the old settings, and reads what each of the logs holds.
fn assert_is_read(name: &str, log: &str) {
    let settings = settings();
    let mut coordinator = Running::start(serve(log, &["--config", "pactum.toml"]).current_dir(&settings));
    let token = settings.file("token");
    let ask = |args: &[&str]| coordinator.document(&[args, &["--token-file", &token]].concat());
    let show = |what| ask(&["tx", "show", &expected(name, what)]);

    // The identities apply, so a call without the token fails.
    coordinator.ask(&["audit", "list"]).fails();
    assert_eq!(ask(&["status"])["cluster"], expected(name, "cluster"));
    let committed = show("committed");
    assert_eq!((&committed["state"], &committed["labels"]["account"]), (&"committed".into(), &"2".into()));
    assert_eq!(show("aborted")["state"], "aborted");
    assert!(outcomes(&show("heuristic")).contains(&("bank-b", Some("heuristic_aborted"))));
    let heuristics = ask(&["heuristic", "list"]).to_string();
    assert!(heuristics.contains(&expected(name, "heuristic")), "{heuristics}");
    assert!(heuristics.contains("aborted\""), "{heuristics}");
    let audit = ask(&["audit", "list"]);
    let reasons = column(&audit["entries"], "reason");
    assert_eq!(reasons.iter().filter(|reason| **reason == "sample: Jürgen's abort").count(), 4, "{audit}");
    assert_eq!(ask(&["audit", "verify", "--expect", &expected(name, "audit")])["whole"], true);

    coordinator.stop(Signal::TERM);
}

#[test]
fn settings_and_identities_are_read() {
    let settings = settings();
    let succeed = |args: &[&str]| pactum(args).current_dir(&settings).run().exits(0);
    succeed(&["config", "check", "--config", "pactum.toml", "--log", "sqlite:log.db"]);
    let listed = succeed(&["token", "list", "--file", "identities-certificates.toml", "-o", "json"]).json();
    let tokens = listed["tokens"].as_array().unwrap();
    let mut names: Vec<_> = tokens.iter().map(|token| token["name"].as_str().unwrap()).collect();
    names.sort_unstable();
    assert_eq!(names, ["dashboard", "kitchen", "menu", "sample", "stock"]);
}

#[test]
fn an_embedded_log_is_read() {
    let directory = Folder::copy_of(sample("sqlite"));
    assert_is_read("sqlite", &directory.log());
}

#[test]
fn a_log_on_one_server_is_read_from_a_dump() {
    let (server, log) = server_with("log");
    server.run_script("log", &sample("single.sql")).unwrap();
    run(&["log", "doubt", "--log", &log, "--reason", "restored sample"]).exits(0);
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
    let number = |database, sql| servers.bank.sql(database, sql).parse::<u32>().unwrap();
    let prepared = || number("b", "SELECT count(*) FROM pg_prepared_xacts");
    let total = |database| number(database, "SELECT sum(balance) FROM accounts");
    let log = servers.log();
    assert_is_read("majority", &log);
    let status = log_status(&log);
    assert!(status["incarnations"].as_array().unwrap().iter().all(|one| one["doubted"] == false), "{status}");
    assert_eq!(prepared(), 1);

    let (gid, bank) = (expected("majority", "prepared"), servers.bank.url("b"));
    run(&["branch", "finish", &gid, "--database", &bank, "--log", &log, "--reason", "test", "--yes"])
        .exits(0);
    assert_eq!(prepared(), 0);
    assert_eq!(number("b", "SELECT balance FROM accounts WHERE id = 99"), 1007);
    assert_eq!(total("a") + total("b"), 200_000);
}

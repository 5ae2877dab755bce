//! This version reads logs that released versions wrote. `tests/compat/README.md` describes their contents.

#[cfg(feature = "relay")]
mod backups;
mod notes;
mod second;
mod servers;

use std::path::PathBuf;

use serde_json::Value;

use crate::support::{Folder, Running, document, find, in_repository, run, server_with};

fn fixture(name: &str) -> PathBuf {
    in_repository("tests/compat").join(name)
}

/// Starts a coordinator with an old log. It deletes no records.
fn serve(log: &str) -> Running {
    Running::start(crate::support::serve(log, &["--set", "retention=36500days"]))
}

#[track_caller]
fn log_status(log: &str) -> Value {
    document(&["log", "status", "--log", log])
}

/// How a transaction's branches ended, by resource.
fn outcomes(transaction: &Value) -> Vec<(&str, Option<&str>)> {
    let branches = transaction["branches"].as_array().unwrap();
    let mut outcomes: Vec<_> = branches
        .iter()
        .map(|branch| (branch["resource"].as_str().unwrap(), branch["outcome"].as_str()))
        .collect();
    outcomes.sort_unstable();
    outcomes
}

#[test]
fn a_postgresql_log_of_the_first_version_is_read_whole_from_a_dump() {
    let (server, log) = server_with("log");
    server.run_script("log", &fixture("log-postgres.sql")).unwrap();
    let coordinator = serve(&log);

    let invoice = coordinator.document(&["tx", "show", "d4e201"]);
    assert_eq!([&invoice["name"], &invoice["state"]], ["invoice", "committing"], "{invoice}");
    // The log does not record which branches have acknowledged, so both get the decision again.
    assert_eq!(outcomes(&invoice), [("bank-a", None), ("bank-b", None)]);
    let refund = coordinator.document(&["tx", "show", "490616"]);
    assert_eq!([&refund["name"], &refund["state"]], ["refund", "committed"], "{refund}");
    assert_eq!(outcomes(&refund), [("bank-a", Some("committed")), ("bank-d", Some("heuristic_aborted"))]);
    let payroll = coordinator.document(&["tx", "show", "cbe405"]);
    assert_eq!([&payroll["name"], &payroll["state"]], ["payroll", "aborted"], "{payroll}");
    assert_eq!([&payroll["abort"]["kind"], &payroll["labels"]["shift"]], ["resolved", "night"]);
    let listed = coordinator.document(&["tx", "list", "--finished"]);
    assert_eq!(listed["transactions"].as_array().unwrap().len(), 3, "{listed}");
    let audit = coordinator.document(&["audit", "list"]);
    assert_eq!(audit["entries"].as_array().unwrap().len(), 2, "{audit}");
    coordinator.ask(&["audit", "verify"]).exits(0);

    // Decisions after the dump are missing. The coordinator notices that the log is on another server, so transactions
    // without a record wait for an operator. Recorded decisions still apply, as above.
    let status = log_status(&log);
    assert_eq!(status["cluster"], "f47d0b89cb2d", "{status}");
    let old = find(&status["incarnations"], "incarnation", invoice["incarnation"].as_str().unwrap());
    assert!(old["doubted"].as_bool() == Some(true) && status["switches"].as_u64() > Some(0), "{status}");
}

#[test]
fn an_embedded_log_of_the_first_version_is_read_whole() {
    // Opening a log writes to it.
    let directory = Folder::copy_of(fixture("log-sqlite"));
    let log = directory.log();
    let status = log_status(&log);
    assert_eq!((&status["cluster"], &status["switches"]), (&"aee043aa0232".into(), &0.into()), "{status}");

    let listed = serve(&log).document(&["tx", "list", "--finished"]);
    let transactions = listed["transactions"].as_array().unwrap();
    assert_eq!(transactions.len(), 8, "{listed}");
    for transaction in transactions {
        assert_eq!([&transaction["name"], &transaction["state"]], ["transfer", "committed"]);
        assert_eq!(outcomes(transaction), [("bank-a", Some("committed")), ("bank-b", Some("committed"))]);
    }
}

#[test]
fn an_audit_that_the_first_version_exported_is_verified() {
    let file = fixture("audit.jsonl").display().to_string();
    let verified = run(&["audit", "verify", "--file", &file]).exits(0);
    let last = "2:e30bba6cff5ec5648693413468c2e1aab67ab266f907cf29b6559a136eaecb4d";
    assert_eq!(verified.stdout.trim(), format!("intact: 2 entries, the last is {last}"));
    run(&["audit", "verify", "--file", &file, "--expect", last]).exits(0);
}

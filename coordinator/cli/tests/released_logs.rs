//! This version reads logs that released versions wrote. `tests/compat/README.md` describes their contents.

#[cfg(feature = "relay")]
mod backups;
mod second;
mod servers;

use std::path::{Path, PathBuf};

use crate::support::{Coordinator, assert_exit, run, stdout};
use pactum_postgres_server::PostgresServer;
use serde_json::Value;

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/compat").join(name)
}

/// Copies the folder of an embedded log, since opening a log writes to it.
fn copy_of(folder: &Path) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    for file in std::fs::read_dir(folder).unwrap() {
        let file = file.unwrap();
        std::fs::copy(file.path(), directory.path().join(file.file_name())).unwrap();
    }
    directory
}

/// Starts a coordinator with an old log. It deletes no records.
fn serve(log: &str) -> Coordinator {
    Coordinator::start(crate::support::serve(log, &["--set", "retention=36500days"]))
}

#[track_caller]
fn document(coordinator: &Coordinator, args: &[&str]) -> Value {
    let answer = coordinator.ask(&[args, &["-o", "json"]].concat());
    assert_exit(&answer, 0);
    serde_json::from_str(&stdout(&answer)).unwrap()
}

#[track_caller]
fn log_status(log: &str) -> Value {
    let answer = run(&["log", "status", "--log", log, "-o", "json"]);
    assert_exit(&answer, 0);
    serde_json::from_str(&stdout(&answer)).unwrap()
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
    let server = PostgresServer::start().unwrap();
    let log = server.create_database("log").unwrap();
    server.run_script("log", &fixture("log-postgres.sql")).unwrap();
    let coordinator = serve(&log);

    let invoice = document(&coordinator, &["tx", "show", "d4e201"]);
    assert_eq!((&invoice["name"], &invoice["state"]), (&"invoice".into(), &"committing".into()), "{invoice}");
    // The log does not record which branches have acknowledged, so both get the decision again.
    assert_eq!(outcomes(&invoice), [("bank-a", None), ("bank-b", None)]);
    let refund = document(&coordinator, &["tx", "show", "490616"]);
    assert_eq!((&refund["name"], &refund["state"]), (&"refund".into(), &"committed".into()), "{refund}");
    assert_eq!(outcomes(&refund), [("bank-a", Some("committed")), ("bank-d", Some("heuristic_aborted"))]);
    let payroll = document(&coordinator, &["tx", "show", "cbe405"]);
    assert_eq!((&payroll["name"], &payroll["state"]), (&"payroll".into(), &"aborted".into()), "{payroll}");
    assert_eq!(
        (&payroll["abort"]["kind"], &payroll["labels"]["shift"]),
        (&"resolved".into(), &"night".into())
    );
    let listed = document(&coordinator, &["tx", "list", "--finished"]);
    assert_eq!(listed["transactions"].as_array().unwrap().len(), 3, "{listed}");
    let audit = document(&coordinator, &["audit", "list"]);
    assert_eq!(audit["entries"].as_array().unwrap().len(), 2, "{audit}");
    assert_exit(&coordinator.ask(&["audit", "verify"]), 0);

    // Decisions after the dump are missing. The coordinator notices that the log is on another server, so transactions
    // without a record wait for an operator. Recorded decisions still apply, as above.
    let status = log_status(&log);
    assert_eq!(status["cluster"], "f47d0b89cb2d", "{status}");
    let owners = status["incarnations"].as_array().unwrap();
    let old = owners.iter().find(|owner| owner["incarnation"] == invoice["incarnation"]).unwrap();
    assert!(old["doubted"].as_bool() == Some(true) && status["switches"].as_u64() > Some(0), "{status}");
}

/// Everything that decides whether a version accepts a log: columns, constraints, indexes and the applied steps.
const SCHEMA: &str = "SELECT table_name || '.' || column_name || ' ' || data_type || ' ' || is_nullable \
       FROM information_schema.columns WHERE table_schema = 'pactum' \
     UNION ALL SELECT conrelid::regclass || ' ' || pg_get_constraintdef(oid) FROM pg_constraint \
       WHERE connamespace = 'pactum'::regnamespace \
     UNION ALL SELECT indexdef FROM pg_indexes WHERE schemaname = 'pactum' \
     UNION ALL SELECT version || ' ' || encode(checksum, 'hex') FROM pactum.migrations ORDER BY 1";

#[test]
fn the_manual_says_how_to_give_a_log_back_the_schema_of_the_first_version() {
    let manual = include_str!("../../../docs/operations.md");
    let (_, section) = manual.split_once("**To go back to an older version,**").unwrap();
    let (_, undo) = section.split_once("```sql\n").unwrap();
    let (undo, _) = undo.split_once("```").unwrap();
    let server = PostgresServer::start().unwrap();
    server.create_database("old").unwrap();
    server.run_script("old", &fixture("log-postgres.sql")).unwrap();
    let log = server.create_database("new").unwrap();
    assert_exit(&run(&["log", "migrate", "--log", &log]), 0);
    let old = server.psql("old", SCHEMA).unwrap();
    assert_ne!(server.psql("new", SCHEMA).unwrap(), old);
    server.psql("new", undo).unwrap();
    assert_eq!(server.psql("new", SCHEMA).unwrap(), old);
    assert_exit(&run(&["log", "migrate", "--log", &log]), 0);
}

#[test]
fn an_embedded_log_of_the_first_version_is_read_whole() {
    let directory = copy_of(&fixture("log-sqlite"));
    let log = format!("sqlite:{}", directory.path().join("log.db").display());
    let status = log_status(&log);
    assert_eq!((&status["cluster"], &status["switches"]), (&"aee043aa0232".into(), &0.into()), "{status}");

    let listed = document(&serve(&log), &["tx", "list", "--finished"]);
    let transactions = listed["transactions"].as_array().unwrap();
    assert_eq!(transactions.len(), 8, "{listed}");
    for transaction in transactions {
        assert_eq!((&transaction["name"], &transaction["state"]), (&"transfer".into(), &"committed".into()));
        assert_eq!(outcomes(transaction), [("bank-a", Some("committed")), ("bank-b", Some("committed"))]);
    }
}

#[test]
fn an_audit_that_the_first_version_exported_is_verified() {
    let file = fixture("audit.jsonl").display().to_string();
    let verified = run(&["audit", "verify", "--file", &file]);
    assert_exit(&verified, 0);
    let last = "2:e30bba6cff5ec5648693413468c2e1aab67ab266f907cf29b6559a136eaecb4d";
    assert_eq!(stdout(&verified).trim(), format!("intact: 2 entries, the last is {last}"));
    assert_exit(&run(&["audit", "verify", "--file", &file, "--expect", last]), 0);
}

//! What the commands print and send, with a coordinator whose answers are fixed.

use serde_json::{Value, json};

use super::document;
use crate::support::samples::GID;
use crate::support::scripted::Server;
use crate::support::{assert_exit, pactum, stderr, stdout};

/// The samples began in January 2026. With these limits they count as young.
const PATIENT: [&str; 4] = ["--warn-age", "9000years", "--max-age", "9000years"];

fn database_down() -> Value {
    json!({
        "id": "database_down:bank-a",
        "kind": "database_down",
        "severity": "page",
        "part": "bank-a",
        "host": "db-\"a\":5432",
        "since": "2026-01-31T02:41:18.152Z",
        "cause": "bank-a has failed",
        "next": "repair it",
        "transactions_affected": 8,
        "actions": ["retry", "unblock"],
    })
}

#[test]
fn problems_and_nodes_have_these_fields() {
    let server = Server::with_problems();
    let listed = document(&server.url, &["problem", "list"]);
    assert_eq!(listed["problems"][0], database_down());
    assert_eq!(stdout(&server.ask(&["problem", "list", "-o", "jsonl"])).lines().count(), 3);

    let mut whole = database_down();
    whole["transactions"] = json!([{ "gid": GID, "name": "transfer", "branches_only": false }]);
    assert_eq!(document(&server.url, &["problem", "show", "database_down:bank-a"]), whole);

    let status = document(&server.url, &["status"]);
    assert_eq!(status["problems"], listed["problems"]);
    assert_eq!(status["waiting"]["transactions_in_doubt"], 1);
    let node = json!({
        "name": "web-1/4711",
        "host": "web-1",
        "role": "gateway",
        "version": "0.4.0",
        "address": "10.0.0.1:7600",
        "since": "2026-01-31T02:41:18.152Z",
        "resources": ["bank-a"],
        "vanished": false,
        "is_here": true,
    });
    assert_eq!(status["nodes"], json!([node]));
}

#[test]
fn check_has_every_problem_in_each_format_even_one_below_its_limits() {
    let server = Server::with_problems();
    let check = |format: &str| server.ask(&[&["check", "--format", format], &PATIENT[..]].concat());

    let checked = super::json(&check("json"));
    let levels: Vec<&Value> =
        checked["problems"].as_array().unwrap().iter().map(|one| &one["level"]).collect();
    assert_eq!(levels, ["critical", "warning", "ok"]);
    let mut first = database_down();
    first["level"] = "critical".into();
    assert_eq!(checked["problems"][0], first);

    let expected: [(&str, &[&str]); 3] = [
        (
            "text",
            &[
                "CRITICAL  database_down:bank-a\n",
                "OK  participant_absent:bank-c\n",
                "db-\"a\":5432",
                "repair it",
            ],
        ),
        (
            "nagios",
            &[
                "PACTUM CRITICAL - database_down:bank-a: bank-a has failed (at db-\"a\":5432, for ",
                ", 8 transactions). Next: repair it; ",
                "participant_absent:bank-c: ",
                " problems=3\n",
            ],
        ),
        (
            "prometheus",
            &[
                "\npactum_check_status{item=\"problems\"} 2\n",
                "\npactum_check_problems 3\n",
                r#"pactum_check_problem_status{kind="participant_absent",part="bank-c",host="db-\"a\":5432",severity="page"} 0"#,
                r#"pactum_check_problem_transactions{kind="heuristic",part="bank-a",host="db-\"a\":5432",severity="page"} 8"#,
            ],
        ),
    ];
    for (format, parts) in expected {
        let text = stdout(&check(format));
        for part in parts {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
}

#[test]
fn the_list_of_participants_has_the_problems_of_resources_with_and_without_one() {
    let listed = Server::with_problems().ask(&["participant", "list"]);
    assert!(stdout(&listed).contains("database_down:bank-a,heuristic:bank-a"), "{listed:?}");
    assert!(
        stderr(&listed).contains("bank-c has no participant here: participant_absent:bank-c"),
        "{listed:?}"
    );
}

#[test]
fn a_part_names_a_problem_only_if_it_has_no_other() {
    let server = Server::with_problems();
    assert_eq!(document(&server.url, &["problem", "show", "bank-c"])["id"], "participant_absent:bank-c");
    assert_exit(&server.ask(&["problem", "show", "bank-b"]), 3);

    let several = server.ask(&["problem", "retry", "bank-a"]);
    assert_exit(&several, 6);
    assert!(stderr(&several).contains("database_down:bank-a, heuristic:bank-a"), "{several:?}");
    assert!(server.seen().problem_acts.is_empty());
}

#[test]
fn an_action_is_planned_and_only_the_option_confirms_it() {
    let server = Server::with_problems();
    for action in ["unblock", "forget", "dismiss"] {
        let args = ["problem", action, "bank-c", "--reason", "test", "--server", &server.url];
        assert_exit(&pactum(&args).env("PACTUM_YES", "true").output().unwrap(), 2);
        assert_eq!(document(&server.url, &["problem", action, "bank-c", "--dry-run"])["act"], action);
    }
    assert!(server.seen().problem_acts.is_empty());

    assert_exit(&server.ask(&["problem", "retry", "bank-c"]), 0);
    let done = document(&server.url, &["problem", "unblock", "bank-c", "--reason", "test", "--yes"]);
    assert_eq!((&done["act"], &done["audit_number"]), (&json!("unblock"), &json!(12)));

    let acts = server.seen().problem_acts.clone();
    let sent: Vec<[&str; 3]> = acts.iter().map(|act| [&*act.problem, &*act.action, &*act.reason]).collect();
    let id = "participant_absent:bank-c";
    assert_eq!(sent, [[id, "retry", "by hand"], [id, "unblock", "test"]]);
    assert!(acts.iter().all(|act| act.plan_hash == "5f".repeat(32) && act.who.contains('@')), "{acts:?}");
}

#[test]
fn an_older_coordinator_is_asked_what_waits() {
    let server = Server::start();
    let status = server.ask(&["status"]);
    assert_exit(&status, 0);
    assert!(stdout(&status).starts_with("coordinator "), "{status:?}");
    for command in ["status", "check", "doctor"] {
        let told = server.ask(&[command]);
        assert!(stdout(&told).contains("waits for votes of bank-c"), "{told:?}");
    }
    assert!(super::json(&server.ask(&["check", "-o", "json"]))["problems"].is_null());

    let listed = server.ask(&["problem", "list"]);
    assert_exit(&listed, 1);
    assert!(stderr(&listed).contains("older coordinator"), "{listed:?}");
}

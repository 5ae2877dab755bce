//! Tests what the commands for problems print, and which requests they send. The coordinator is a mock with fixed
//! answers.

use serde_json::{Value, json};

use crate::support::samples::GID;
use crate::support::scripted::Server;
use crate::support::{Run as _, column, document_at, pactum};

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
    let listed = document_at(&server.url, &["problem", "list"]);
    assert_eq!(listed["problems"][0], database_down());
    assert_eq!(server.ask(&["problem", "list", "-o", "jsonl"]).stdout.lines().count(), 3);

    let mut whole = database_down();
    whole["transactions"] = json!([{ "gid": GID, "name": "transfer", "branches_only": false }]);
    assert_eq!(document_at(&server.url, &["problem", "show", "database_down:bank-a"]), whole);

    let status = document_at(&server.url, &["status"]);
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
fn check_has_every_problem_in_each_format_and_no_option_hides_one() {
    let server = Server::with_problems();
    let check = |format: &str| {
        server.ask(&[&["check", "--format", format], &["--max-age", "9000years"][..]].concat())
    };

    let checked = check("json").json();
    assert_eq!(column(&checked["problems"], "severity"), ["page"; 3]);
    assert_eq!(checked["problems"][0], database_down());

    let text = check("text")
        .prints("CRITICAL  database_down:bank-a\n")
        .prints("CRITICAL  participant_absent:bank-c\n");
    text.prints("db-\"a\":5432").prints("repair it");

    check("nagios")
        .prints("PACTUM CRITICAL - database_down:bank-a: bank-a has failed (at db-\"a\":5432, for ")
        .prints(", 8 transactions). Next: repair it; ")
        .prints("participant_absent:bank-c: ")
        .prints(" problems=3\n");

    check("prometheus")
        .prints("\npactum_check_status 2\n")
        .prints("\npactum_check_problems 3\n")
        .prints(r#"pactum_check_problem_status{kind="participant_absent",part="bank-c",host="db-\"a\":5432",severity="page"} 2"#)
        .prints(r#"pactum_check_problem_transactions{kind="heuristic",part="bank-a",host="db-\"a\":5432",severity="page"} 8"#);
}

#[test]
fn the_list_of_participants_has_the_problems_of_resources_with_and_without_one() {
    let listed = Server::with_problems().ask(&["participant", "list"]);
    let listed = listed.prints("database_down:bank-a,heuristic:bank-a");
    listed.says("bank-c has no participant here: participant_absent:bank-c");
}

#[test]
fn a_part_names_a_problem_only_if_it_has_no_other() {
    let server = Server::with_problems();
    assert_eq!(document_at(&server.url, &["problem", "show", "bank-c"])["id"], "participant_absent:bank-c");
    server.ask(&["problem", "show", "bank-b"]).exits(3);

    server.ask(&["problem", "retry", "bank-a"]).exits(6).says("database_down:bank-a, heuristic:bank-a");
    assert_eq!(server.seen().problem_acts, []);
}

#[test]
fn an_action_is_planned_and_only_the_option_confirms_it() {
    let server = Server::with_problems();
    for action in ["unblock", "forget", "dismiss"] {
        let args = ["problem", action, "bank-c", "--reason", "test", "--server", &server.url];
        pactum(&args).env("PACTUM_YES", "true").run().exits(2);
        assert_eq!(document_at(&server.url, &["problem", action, "bank-c", "--dry-run"])["act"], action);
    }
    assert_eq!(server.seen().problem_acts, []);

    server.ask(&["problem", "retry", "bank-c"]).exits(0);
    let done = document_at(&server.url, &["problem", "unblock", "bank-c", "--reason", "test", "--yes"]);
    assert_eq!((&done["act"], &done["audit_number"]), (&json!("unblock"), &json!(12)));

    let acts = server.seen().problem_acts.clone();
    let sent: Vec<[&str; 3]> = acts.iter().map(|act| [&*act.problem, &*act.action, &*act.reason]).collect();
    let id = "participant_absent:bank-c";
    assert_eq!(sent, [[id, "retry", "by hand"], [id, "unblock", "test"]]);
    assert!(acts.iter().all(|act| act.plan_hash == "5f".repeat(32) && act.who.contains('@')), "{acts:?}");
}

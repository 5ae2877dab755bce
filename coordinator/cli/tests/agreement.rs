//! `status`, `check`, `doctor`, `/health/ready`, the metrics and the console's first page agree in each situation. So
//! it is enough to look at one of them.

use std::time::Duration;

use pactum_coordinator::Config;
use pactum_coordinator::decision_log::memory::MemoryLog;
use pactum_coordinator::decision_log::{DecisionLog as _, HeuristicRecord};
use pactum_core::id::TransactionId;
use pactum_core::outcome::HeuristicOutcome;
use pactum_proto::v1;
use serde_json::Value;

use crate::common::database::Database;
use crate::common::{Node, config, until};
use crate::support::{find, get, run};

/// Runs a command that may report a problem by its exit code. Returns that code and the JSON.
fn json(node: &Node, command: &str) -> (i32, Value) {
    let output = run(&[command, "-o", "json", "--server", &node.coordinator.admin_url()]);
    (output.status.code().unwrap(), output.json())
}

/// The value of a metric.
fn metric(node: &Node, series: &str) -> f64 {
    let scrape = get(&node.coordinator.admin_url(), "/metrics").body;
    let line = scrape.lines().find_map(|line| line.strip_prefix(series));
    line.unwrap_or_else(|| panic!("no {series}: {scrape}")).trim().parse().unwrap()
}

/// The cause of a problem, without the seconds left until a deadline, which change from one command to the next.
fn cause_of<'a>(report: &'a Value, problem: &str) -> &'a str {
    let cause = find(&report["problems"], "id", problem)["cause"].as_str().unwrap();
    cause.split_inclusive("aborts by itself in ").next().unwrap()
}

/// Checks that all of them show this problem, with the same cause. Returns that cause.
async fn all_tell(node: &Node, problem: &str) -> String {
    let admin = node.coordinator.admin_url();
    let mut status = Value::Null;
    until(problem, async || {
        status = json(node, "status").1;
        status["problems"].as_array().unwrap().iter().any(|one| one["id"] == problem)
    })
    .await;
    let cause = cause_of(&status, problem);
    run(&["status", "--server", &admin]).prints(cause);

    let (code, checked) = json(node, "check");
    let is_page = |one: &Value| one["severity"] == "page";
    assert_eq!(
        code,
        if checked["problems"].as_array().unwrap().iter().any(is_page) { 2 } else { 1 },
        "{checked}"
    );
    assert_eq!(cause_of(&checked, problem), cause);
    let (_, found) = json(node, "doctor");
    let listed = find(&found["findings"], "what", problem);
    assert!(listed["found"].as_str().unwrap().starts_with(cause) && listed["level"] != "ok", "{found}");

    let (kind, part) = problem.split_once(':').unwrap();
    let scrape = get(&admin, "/metrics").body;
    assert!(
        scrape.contains(&format!("pactum_problem_age_seconds{{kind=\"{kind}\",part=\"{part}\"")),
        "{scrape}"
    );
    let console = get(&admin, "/").body;
    assert!(console.contains(cause), "{console}");
    assert_eq!(get(&admin, "/health/ready").status == 200, kind != "log_unavailable", "{kind}");
    cause.to_owned()
}

/// Two banks, and the id of a new transaction.
async fn scene() -> (Node, Database, Database, v1::TransactionId) {
    let examine_timeout = Duration::from_millis(300);
    let impatient = Config { examine_timeout, participant_grace: crate::common::DEADLINE, ..config() };
    let node = Node::with(impatient, MemoryLog::new()).await;
    let (a, b) = (Database::attach(&node, "bank-a").await, Database::attach(&node, "bank-b").await);
    for bank in [&a, &b] {
        bank.prepared_for(420);
    }
    let id = node.draw().await;
    (node, a, b, id)
}

#[tokio::test(flavor = "multi_thread")]
async fn where_nothing_waits_all_of_them_say_so() {
    let (node, a, _b, _) = scene().await;
    // Another cluster, which is running, uses the same database.
    a.put_other_cluster("neighbour", 2);
    let (code, status) = json(&node, "status");
    assert_eq!(code, 0, "{status}");
    assert_eq!(status["problems"], serde_json::json!([]));
    let (code, checked) = json(&node, "check");
    assert_eq!((code, &checked["status"]), (0, &Value::from("ok")), "{checked}");
    let (_, found) = json(&node, "doctor");
    assert_eq!(found["bad"], 0, "{found}");
    assert!(metric(&node, "pactum_problems ") < 0.5);
    let admin = node.coordinator.admin_url();
    assert!(get(&admin, "/").body.contains("no problem"));
    assert_eq!(get(&admin, "/health/ready").status, 200);
    node.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_branch_of_an_undecided_transaction_is_told_by_all() {
    let (node, mut a, mut b, id) = scene().await;
    b.habits(|habits| habits.votes = false);
    let (in_a, in_b) = (a.enlist(&id, 1).await, b.enlist(&id, 2).await);
    let _commit = node.commit(&id, &[&in_a, &in_b], v1::Wait::Decision);
    a.stands(&id, 1, v1::BranchPresence::Prepared).await;
    let cause = all_tell(&node, "transactions_stuck:bank-a").await;
    assert!(cause.contains("prepared at bank-a; waits for votes of bank-b"), "{cause}");
    assert!(metric(&node, "pactum_branches_prepared{resource=\"bank-a\"}") >= 1.0);
    assert!(metric(&node, "pactum_branches_prepared_oldest_age_seconds{resource=\"bank-a\"}") >= 420.0);
    assert!(metric(&node, "pactum_transactions_in_doubt ") >= 1.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_committed_transaction_with_an_unfinished_branch_is_told_by_all() {
    let (node, mut a, mut b, id) = scene().await;
    b.habits(|habits| habits.finishes = false);
    let (in_a, in_b) = (a.enlist(&id, 1).await, b.enlist(&id, 2).await);
    node.commit(&id, &[&in_a, &in_b], v1::Wait::Decision).await.unwrap().unwrap();
    let cause = all_tell(&node, "branches_failing:bank-b").await;
    assert!(cause.contains("branches at bank-b cannot be finished"), "{cause}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resource_with_branches_and_no_participant_is_told_by_all() {
    let (node, mut a, mut b, id) = scene().await;
    for bank in [&a, &b] {
        bank.habits(|habits| habits.hears = false);
    }
    let (in_a, in_b) = (a.enlist(&id, 1).await, b.enlist(&id, 2).await);
    node.commit(&id, &[&in_a, &in_b], v1::Wait::Decision).await.unwrap().unwrap();
    drop(b);
    let cause = all_tell(&node, "participant_absent:bank-b").await;
    assert!(cause.contains("no participant is attached"), "{cause}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_heuristic_outcome_is_told_by_all() {
    let (node, a, _b, id) = scene().await;
    let id: TransactionId = id.try_into().unwrap();
    let branch = a.branch(7).try_into().unwrap();
    let record = HeuristicRecord { id, branch, outcome: HeuristicOutcome::Aborted };
    node.log.record_heuristics(&[record]).await.unwrap();
    let cause = all_tell(&node, "heuristic:bank-a").await;
    assert!(cause.contains("at bank-a was rolled back, and nothing is decided"), "{cause}");
}

#[tokio::test(flavor = "multi_thread")]
async fn old_branches_of_another_cluster_are_told_by_all() {
    let (node, a, _b, _) = scene().await;
    a.put_other_cluster("former", 7200);
    let cause = all_tell(&node, "other_cluster:bank-a").await;
    assert!(cause.contains("holds 1 prepared branch of cluster former"), "{cause}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_participant_that_does_not_say_what_it_holds_is_told_by_all() {
    let (node, a, _b, _) = scene().await;
    a.habits(|habits| habits.answers = false);
    let cause = all_tell(&node, "unanswered:bank-a").await;
    assert!(
        cause.contains(
            "the prepared branches of bank-a are not known: the participant did not answer in time"
        ),
        "{cause}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_cannot_be_written_is_told_by_all() {
    let (node, _a, _b, _) = scene().await;
    node.log.faults().refuse_connections(true);
    node.log.faults().fail_next_writes(1000, false);
    let cause = all_tell(&node, "log_unavailable:log").await;
    assert!(cause.contains("the log cannot be written"), "{cause}");
}

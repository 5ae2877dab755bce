//! Tests the problems that single branches cause, such as a failing commit hook or a heuristic outcome. The
//! coordinators run inside the test and share an in-memory decision log.

use pactum_coordinator::Config;
use pactum_coordinator::decision_log::memory::MemoryLog;
use pactum_coordinator::decision_log::{DecisionLog as _, HeuristicRecord};
use pactum_core::outcome::HeuristicOutcome;
use pactum_proto::v1;
use tokio::task::block_in_place;

use super::{TIMERS, only_problem, problems_when, until_no_problem};
use crate::common::database::Database;
use crate::common::{DEADLINE, Node, config};
use crate::support::{ask_at, document_at, find, until};

async fn node(log: &MemoryLog) -> Node {
    for (timer, length) in TIMERS {
        timer.set(length);
    }
    Node::with(Config { lease: DEADLINE, ..config() }, log.clone()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_commit_hook_has_its_error_and_attempts_at_both_coordinators() {
    let log = MemoryLog::new();
    let (owner, other) = (node(&log).await, node(&log).await);
    let (mut a, mut b) = (Database::attach(&owner, "bank-a").await, Database::attach(&owner, "bank-b").await);
    b.habits(|habits| habits.finishes = false);
    let id = owner.draw().await;
    let (in_a, in_b) = (a.enlist(&id, 1).await, b.enlist(&id, 2).await);
    owner.commit(&id, &[&in_a, &in_b], v1::Wait::Decision).await.unwrap().unwrap();

    let gid = uuid::Uuid::from_slice(&id.gid).unwrap().to_string();
    let admins = [&owner, &other].map(|node| node.coordinator.admin_url());
    block_in_place(|| {
        for admin in &admins {
            let problem = only_problem(admin, |problem| problem["id"] == "branches_failing:bank-b");
            assert!(problem["cause"].as_str().unwrap().contains("the disk is full"), "{problem}");
            assert_eq!(document_at(admin, &["problem", "show", "bank-b"])["transactions"][0]["gid"], *gid);

            let branch = until("a second attempt", || {
                let shown = document_at(admin, &["tx", "show", &gid]);
                let failing = find(&shown["branches"], "resource", "bank-b");
                (failing["attempts"].as_u64().unwrap() > 1).then(|| failing.clone())
            });
            assert!(branch["last_error"].as_str().unwrap().contains("the disk is full"), "{branch}");
        }
        ask_at(&admins[1], &["problem", "retry", "bank-b"]).exits(0);

        b.habits(|habits| habits.finishes = true);
        for admin in &admins {
            until_no_problem(admin);
        }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_heuristic_outcome_outlasts_its_coordinator_and_stays_until_it_is_forgotten() {
    let log = MemoryLog::new();
    let first = node(&log).await;
    let bank = Database::attach(&first, "bank-a").await;
    for _ in 0..2 {
        let (id, branch) = (first.draw().await.try_into().unwrap(), bank.branch(7).try_into().unwrap());
        log.record_heuristics(&[HeuristicRecord { id, branch, outcome: HeuristicOutcome::Aborted }])
            .await
            .unwrap();
    }
    let listed = |node: &Node| {
        let admin = node.coordinator.admin_url();
        block_in_place(|| only_problem(&admin, |problem| problem["id"] == "heuristic:bank-a"))
    };
    let before = listed(&first);
    assert_eq!((&before["severity"], &before["transactions_affected"]), (&"page".into(), &2.into()));

    first.end().await;
    let second = node(&log).await;
    let after = listed(&second);
    assert!(
        ["cause", "since", "severity", "transactions_affected"].iter().all(|it| after[it] == before[it]),
        "{after}"
    );
    assert_eq!(after["actions"], serde_json::json!([]), "`forget` would be refused here");

    // Connect the database to the second coordinator. Before `problem forget` deletes a heuristic outcome, the
    // coordinator asks the database whether the branch has ended.
    let _attached = bank.also_at(&second).await;
    let admin = second.coordinator.admin_url();
    block_in_place(|| {
        ask_at(&admin, &["check"]).exits(2);
        ask_at(&admin, &["check"]).exits(2);
        ask_at(&admin, &["problem", "dismiss", "bank-a", "--dry-run"]).exits(6);

        document_at(&admin, &["problem", "forget", "bank-a", "--reason", "booked again", "--yes"]);
        until_no_problem(&admin);
        assert_eq!(document_at(&admin, &["heuristic", "list"])["heuristics"], serde_json::json!([]));
        ask_at(&admin, &["check"]).exits(0);
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_does_not_count_an_abort_that_only_another_coordinator_knows() {
    let log = MemoryLog::new();
    let (owner, other) = (node(&log).await, node(&log).await);
    let mut bank = Database::attach(&owner, "bank-a").await;
    let mut refusing = owner.participant("bank-b").await;
    bank.habits(|habits| habits.finishes = false);

    let id = owner.draw().await;
    let (in_a, in_b) = (bank.enlist(&id, 1).await, refusing.enlist(&id, 2).await);
    let commit = owner.commit(&id, &[&in_a, &in_b], v1::Wait::Decision);
    let prepare = refusing.prepare().await;
    bank.stands(&id, 1, v1::BranchPresence::Prepared).await;
    let reason = v1::AbortReason { kind: v1::AbortKind::VotedNo.into(), ..v1::AbortReason::default() };
    refusing.vote(&prepare, v1::vote::Vote::Abort(reason)).await;
    commit.await.unwrap().unwrap();
    drop(refusing);

    let retry = |node: &Node| {
        let (admin, id) = (node.coordinator.admin_url(), "branches_failing:bank-a");
        problems_when(&admin, |problems| problems.iter().any(|problem| problem["id"] == id));
        ask_at(&admin, &["problem", "retry", id])
    };
    block_in_place(|| {
        retry(&other).says("done for 0 of 1");
        retry(&owner).exits(0);
    });
}

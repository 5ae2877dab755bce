//! `pactum.catch_up` for any client. The tests of the Django package have more.

use std::time::Duration;

use pactum_timers::NEVER;
use pactum_timers::sdk::{CATCH_UP, CATCH_UP_ANSWER};

use crate::stand::{NONE, Stand};

#[tokio::test]
async fn it_neither_waits_for_an_undecided_branch_nor_decides_it() {
    CATCH_UP_ANSWER.set(NEVER);
    let stand = Stand::start().await;
    let (mut a, mut b) = stand.prepared(1).await;
    let second = stand.second().await;
    for used in ["'a'", "' a_strict, b'", "'unknown'", "'elsewhere?'", ""] {
        assert_eq!(b.run(&format!("SELECT pactum.catch_up({used})")).await, "ok");
    }
    let answers = second.client("b").await.pipeline(&["SELECT pactum.catch_up('a')"]).await;
    assert!(answers.contains(&"D ok".into()), "{answers:?}");
    a.run("COMMIT").await;
    assert_eq!(stand.items().await, [[1], [1]]);
    assert!(stand.counts(r#"catch_ups_total{database="b",result="at_once"} 5"#));
}

#[tokio::test]
async fn after_a_wait_that_cannot_end_no_change_commits() {
    CATCH_UP.set(Duration::from_millis(20));
    let (stand, mut b) = Stand::with_client("b").await;
    let (owner, mut a) = stand.unclear(1).await;
    let call = "SELECT pactum.catch_up('a')";
    // The owner needs no log to know that it has not proposed a commit.
    assert_eq!(owner.client("b").await.run(call).await, "ok");
    assert_eq!(b.ask(call).await, ["E 55000", "Z I"]);
    for (before, work, end) in [
        ("SELECT", "SELECT count(*) FROM items", "C COMMIT"),
        ("SELECT", "INSERT INTO items VALUES (2)", "E 40000"),
        ("SELECT pactum.begin()", "INSERT INTO items VALUES (3)", "E 40000"),
    ] {
        b.run("BEGIN").await;
        b.run(before).await;
        assert!(b.run(call).await.starts_with("b is behind: the branch pactum:"));
        b.run(work).await;
        assert_eq!(b.ask("COMMIT").await, [end, "Z I"], "{}", b.report);
    }
    assert!(b.report.contains("the branch pactum:"), "{}", b.report);
    assert!(stand.counts(r#"catch_ups_total{database="b",result="failed"} 4"#));
    assert_eq!(b.ask("SELECT pactum.catch_up('elsewhere?')").await, ["E 55000", "Z I"]);
    b.run("BEGIN").await;
    b.run("SELECT pactum.catch_up('a?')").await;
    assert_eq!(b.ask("INSERT INTO items VALUES (4); COMMIT").await, ["E 25000", "Z E"]);
    b.run("ROLLBACK").await;
    stand.repair_log().await;
    a.run("ROLLBACK").await;
    assert_eq!(stand.items().await, NONE);
}

#[tokio::test]
async fn a_branch_that_sets_its_level_late_keeps_its_guard_and_loses_no_work() {
    let stand = Stand::start().await;
    let (mut a, level) = (stand.client("a").await, "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE");
    a.begin().await;
    assert_eq!(a.ask(level).await, ["C SET", "Z T"]);
    assert_eq!(a.run("SHOW transaction_isolation").await, "serializable");
    assert_eq!(a.ask("INSERT INTO items VALUES (1); COMMIT").await, ["E 25000", "Z E"]);
    a.run("ROLLBACK").await;
    a.begin().await;
    a.insert(2).await;
    assert_eq!(a.ask(level).await, ["E 25001", "Z E"]);
    a.run("ROLLBACK").await;
    assert_eq!(stand.items().await, NONE);
}

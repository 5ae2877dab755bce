//! A transaction aborts while its clients still work (C12).

use std::time::Duration;

use pactum_test_kit::postgres;
use pactum_timers::NEVER;
use pactum_timers::gateway::{CLEAR_WITHIN, REASON_WITHIN};

use crate::client::{Client, extended, message, query, sync};
use crate::stand::{NONE, Stand};

#[tokio::test]
async fn an_idle_branch_loses_its_locks_and_nothing_commits_after_it() {
    let stand = Stand::start().await;
    let (mut a, mut b) = stand.open(1).await;
    b.run("SAVEPOINT s").await;
    a.run("ROLLBACK").await;
    assert_eq!(stand.items().await, NONE);
    for statement in ["INSERT INTO items VALUES (2)", "SAVEPOINT t", "SELECT pactum.begin()"] {
        assert_eq!(b.ask(statement).await, ["E 40000", "Z E"], "{statement}");
    }
    assert_eq!(b.pipeline(&["COMMIT"]).await, ["1", "2", "E 40000", "Z I"]);
    b.insert(3).await;
    assert_eq!(stand.items().await, [vec![], vec![3]]);
}

#[tokio::test]
async fn a_running_statement_is_cancelled_also_inside_a_pipeline() {
    let stand = Stand::start().await;
    for messages in [
        query("SELECT pg_sleep(500)"),
        [extended("SELECT pg_sleep(500)"), extended("COMMIT"), sync()].concat(),
    ] {
        let (a, mut b) = stand.open(1).await;
        b.send(&messages).await;
        drop(a);
        assert!(b.answers().await.ends_with(&["E 40000".into(), "Z E".into()]));
        assert_eq!(stand.items().await, NONE);
    }
}

#[tokio::test]
async fn a_prepared_branch_is_rolled_back_when_its_root_leaves_or_its_time_is_up() {
    let stand = Stand::start().await;
    let (a, mut b) = stand.prepared(1).await;
    drop(a);
    assert_eq!(stand.items().await, NONE);

    let mut a = stand.client("a").await;
    a.run("BEGIN").await;
    let branch = b.join(&a.run("SELECT pactum.begin(5)").await).await;
    b.insert(1).await;
    b.run("COMMIT").await;
    a.include(&branch).await;
    a.insert(1).await;
    assert_eq!(stand.items().await, NONE);
    assert_eq!(a.ask("COMMIT").await, ["E 40000", "Z I"]);
    assert!(a.report.contains("deadline"), "{}", a.report);
}

#[tokio::test]
async fn an_abort_ends_a_prepare_that_waits_for_a_lock() {
    let (stand, mut other) = Stand::with_client("b").await;
    other.run("BEGIN; INSERT INTO once VALUES (1)").await;
    let (mut a, mut b) = stand.open(1).await;
    b.run("INSERT INTO once VALUES (1)").await;
    b.send(&query("COMMIT")).await;
    stand.waiting(1, 1).await;
    a.run("ROLLBACK").await;
    assert_eq!(b.answers().await, ["E 40000", "Z I"]);
    other.run("ROLLBACK").await;
    assert_eq!(stand.items().await, NONE);
}

#[tokio::test]
async fn the_younger_transaction_of_a_deadlock_is_told_to_repeat() {
    REASON_WITHIN.set(NEVER);
    let stand = Stand::start().await;
    let ((mut old_a, mut old_b), (mut young_a, mut young_b)) = (stand.open(1).await, stand.open(2).await);
    young_a.send(&query("INSERT INTO items VALUES (1)")).await;
    old_b.insert(2).await;
    assert_eq!(young_a.answers().await, ["E 40001", "Z E"]);
    assert!(young_a.report.contains("deadlock"), "{}", young_a.report);
    assert_eq!(young_b.ask("COMMIT").await, ["E 40001", "Z I"]);
    old_b.run("COMMIT").await;
    old_a.run("COMMIT").await;
    assert_eq!(stand.items().await, [vec![1], vec![1, 2]]);
}

#[tokio::test]
async fn a_session_that_cannot_be_rolled_back_is_closed() {
    CLEAR_WITHIN.set(Duration::from_millis(300));
    let stand = Stand::start().await;
    let (a, mut b) = stand.open(1).await;
    b.send(&query("COPY items FROM STDIN")).await;
    while b.next().await.unwrap() != "G" {}
    b.send(&message(b'd', b"5\n6\n")[..7]).await;
    drop(a);
    assert_eq!(b.answers().await, ["F 40000"]);
    assert_eq!(stand.items().await, NONE);
}

#[tokio::test]
async fn a_client_that_leaves_during_a_statement_keeps_no_lock() {
    let stand = Stand::start().await;
    let (mut a, _b) = stand.prepared(1).await;
    a.send(&query("SELECT pg_sleep(500)")).await;
    postgres::until_sessions(&stand.shop.orders, "wait_event = 'PgSleep'", 1).await;
    drop(a);
    assert_eq!(stand.items().await, NONE);
}

#[tokio::test]
async fn a_client_cancels_its_own_statement_and_no_other() {
    let stand = Stand::start().await;
    let (mut holder, mut waiter) = (stand.client("a").await, stand.client("a").await);
    holder.run("BEGIN; LOCK items").await;
    waiter.send(&query("SELECT FROM items")).await;
    stand.waiting(0, 1).await;
    let wrong: Vec<u8> = waiter.key[..4].iter().copied().chain([0; 4]).collect();
    for (key, waiting) in [(wrong, 1), (waiter.key.clone(), 0)] {
        Client::cancel(stand.port, &key).await;
        stand.waiting(0, waiting).await;
    }
    assert_eq!(waiter.answers().await, ["E 57014", "Z I"]);
}

#[tokio::test]
async fn a_branch_has_its_name_and_votes_no_if_its_session_is_lost_or_its_name_is_taken() {
    let stand = Stand::start().await;
    for is_lost in [true, false] {
        let (mut a, mut b) = stand.open(1).await;
        let name = b.run("SHOW pactum.branch").await;
        assert_eq!(b.run("SHOW application_name").await, "");
        let end = format!(
            "SELECT pg_terminate_backend(pid, 60000) FROM ({}) named WHERE name = 'pactum {}'",
            pactum_guards::named_sessions!(),
            name.split(':').skip(3).collect::<Vec<_>>().join(" ")
        );
        let take = format!("SET LOCAL ROLE app; INSERT INTO items VALUES (2); PREPARE TRANSACTION '{name}'");
        stand.send(1, &if is_lost { end } else { format!("BEGIN; {take}") }).await;
        assert!(!b.ask("COMMIT").await.contains(&String::from("C COMMIT")));
        assert_eq!(a.ask("COMMIT").await, ["E 40000", "Z I"]);
        assert_eq!(stand.items().await, NONE);
    }
}

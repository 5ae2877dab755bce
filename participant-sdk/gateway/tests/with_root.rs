//! A joined branch in the log's database commits together with the decision, if the root's COMMIT follows its own. The log is in
//! `a`, so the root is in `b`.

use pactum_test_kit::Sql as _;
use pactum_test_kit::postgres::until_sessions;
use pactum_test_kit::wait::until;

use crate::client::{Client, query};
use crate::last_branch::stand;
use crate::stand::{NONE, Stand};

const COMMITTED: [&str; 2] = ["C COMMIT", "Z I"];

/// The items of `a` that were committed in one local transaction with their decision.
async fn were_last(stand: &Stand) -> Vec<i32> {
    stand
        .shop
        .orders
        .column("SELECT id FROM items i JOIN pactum.decisions d ON d.xmin = i.xmin ORDER BY id")
        .await
}

/// Returns what `pactum.enter` has answered.
async fn enter(client: &mut Client, options: &str, item: i32) -> String {
    client.run("BEGIN").await;
    let answer = client.run(&format!("SELECT pactum.enter('timeout_ms=600000&{options}')")).await;
    client.insert(item).await;
    answer
}

/// Inserts the item in both databases. Returns the context.
async fn open(root: &mut Client, joined: &mut Client, item: i32) -> String {
    open_with(root, joined, "", item).await
}

async fn open_with(root: &mut Client, joined: &mut Client, options: &str, item: i32) -> String {
    let context = enter(root, options, item).await;
    enter(joined, &format!("commit=with_root&context={context}"), item).await;
    context
}

async fn finish(client: &mut Client, branches: &str) -> String {
    client.run(&format!("SELECT pactum.finish('{branches}')")).await
}

/// Commits the joined branch, and gets the root ready for its COMMIT. Returns the receipt.
async fn commit_joined(root: &mut Client, joined: &mut Client) -> String {
    let branches = finish(joined, "").await;
    assert_eq!(joined.ask("COMMIT").await, COMMITTED);
    finish(root, &branches).await
}

async fn prepared(stand: &Stand) -> i64 {
    stand
        .shop
        .orders
        .value("SELECT count(*) FROM pg_prepared_xacts WHERE database = current_database()")
        .await
}

#[tokio::test]
async fn it_commits_with_the_decision() {
    let stand = stand().await;
    let (mut joined, mut root) = stand.both().await;
    for item in [1, 2] {
        open(&mut root, &mut joined, item).await;
        let receipt = commit_joined(&mut root, &mut joined).await;
        assert_eq!(root.ask("COMMIT").await, COMMITTED);
        assert_eq!(root.run(&format!("SELECT pactum.outcome('{receipt}')")).await, "committed");
    }

    root.run("BEGIN").await;
    let context = root.run("SELECT pactum.begin()").await;
    joined.run("BEGIN").await;
    let branch = joined.run(&format!("SELECT pactum.join('{context}') /* pactum.commit=with_root */")).await;
    root.insert(3).await;
    joined.insert(3).await;
    root.include(&branch).await;
    assert_eq!([joined.ask("COMMIT").await, root.ask("COMMIT").await], [COMMITTED; 2]);

    assert_eq!(stand.items().await, [[1, 2, 3]; 2]);
    assert_eq!(were_last(&stand).await, [1, 2, 3]);
}

#[tokio::test]
async fn it_is_prepared_if_its_client_goes_on_or_leaves() {
    let stand = stand().await;
    let (mut joined, mut root) = stand.both().await;
    open(&mut root, &mut joined, 1).await;
    commit_joined(&mut root, &mut joined).await;
    assert_eq!(prepared(&stand).await, 0);
    assert_eq!(joined.run("SELECT count(*) FROM items").await, "0", "a statement runs outside of the branch");
    assert_eq!(prepared(&stand).await, 1);
    assert_eq!(root.ask("COMMIT").await, COMMITTED);

    open(&mut root, &mut joined, 2).await;
    commit_joined(&mut root, &mut joined).await;
    drop(joined);
    until("the branch is prepared", async || prepared(&stand).await == 1).await;
    assert_eq!(root.ask("COMMIT").await, COMMITTED);
    assert_eq!((stand.items().await, were_last(&stand).await), ([vec![1, 2], vec![1, 2]], vec![]));
}

#[tokio::test]
async fn the_root_aborts_if_that_prepare_fails() {
    let stand = stand().await;
    let (mut joined, mut root) = stand.both().await;
    open(&mut root, &mut joined, 1).await;
    joined.run("NOTIFY changes").await;
    commit_joined(&mut root, &mut joined).await;
    assert_eq!(joined.ask("BEGIN").await, ["C BEGIN", "Z T"]);
    joined.insert(2).await;
    assert_eq!(joined.ask("COMMIT").await, COMMITTED);

    assert_eq!(root.ask("COMMIT").await, ["E 40000", "Z I"]);
    assert!(root.report.contains("NOTIFY"), "{}", root.report);
    assert_eq!(stand.items().await, [vec![2], vec![]]);
}

#[tokio::test]
async fn it_is_prepared_at_once_where_it_cannot_be_last() {
    let stand = stand().await;
    let other = stand.second().await;
    let cases =
        [(&stand, "a", "b", ""), (&other, "b", "a", ""), (&stand, "b", "a", "ISOLATION LEVEL SERIALIZABLE")];
    for (item, (gateway, first, second, mode)) in (1..).zip(cases) {
        let (mut root, mut joined) = (stand.client(first).await, gateway.client(second).await);
        let context = enter(&mut root, "", item).await;
        joined.run(&format!("BEGIN {mode}")).await;
        joined.run(&format!("SELECT pactum.enter('commit=with_root&context={context}')")).await;
        commit_joined(&mut root, &mut joined).await;
        let database = if second == "a" { &stand.shop.orders } else { &stand.shop.stock };
        let count = "SELECT count(*) FROM pg_prepared_xacts WHERE database = current_database()";
        assert_eq!(database.value::<i64>(count).await, 1, "case {item}");
        root.run("COMMIT").await;
    }
    assert_eq!(stand.items().await, [vec![1], vec![2, 3]]);

    let mut client = stand.client("a").await;
    for options in ["commit=with_root", "commit=later"] {
        client.run("BEGIN").await;
        assert_eq!(client.ask(&format!("SELECT pactum.enter('{options}')")).await, ["E 22023", "Z E"]);
        client.run("ROLLBACK").await;
    }
}

#[tokio::test]
async fn it_is_prepared_at_once_if_its_driver_must_hear_of_a_setting() {
    let stand = stand().await;
    let (mut joined, mut root) = stand.both().await;
    for (item, setting) in [(1, "client_encoding = 'LATIN1'"), (2, "application_name = 'sale'")] {
        open(&mut root, &mut joined, item).await;
        joined.run(&format!("SET LOCAL {setting}")).await;
        let branches = finish(&mut joined, "").await;
        joined.run("COMMIT").await;
        finish(&mut root, &branches).await;
        root.run("COMMIT").await;
    }
    assert_eq!((stand.items().await, were_last(&stand).await), ([vec![1, 2], vec![1, 2]], vec![2]));
}

#[tokio::test]
async fn it_is_prepared_if_another_branch_commits_before_it() {
    let stand = stand().await;
    let (mut joined, mut root) = stand.both().await;
    let mut inner = stand.client("b").await;
    // The stand has only two databases, so the third branch shares one with the root.
    let context = open_with(&mut root, &mut joined, "branches=separate", 1).await;
    let inner_branch = inner.join(&context).await;
    inner.insert(-1).await;
    inner.run("COMMIT").await;
    root.include(&inner_branch).await;

    commit_joined(&mut root, &mut joined).await;
    assert_eq!(root.ask("COMMIT").await, COMMITTED);
    assert_eq!((stand.items().await, were_last(&stand).await), ([vec![1], vec![-1, 1]], vec![]));
}

#[tokio::test]
async fn it_is_prepared_if_its_login_may_not_write_the_log() {
    let (stand, mut joined, mut root) = Stand::with_both().await;
    open(&mut root, &mut joined, 1).await;
    commit_joined(&mut root, &mut joined).await;
    assert_eq!(root.ask("COMMIT").await, COMMITTED);
    assert_eq!((stand.items().await, were_last(&stand).await), ([vec![1], vec![1]], vec![]));
}

#[tokio::test]
async fn its_own_commit_reports_a_deferred_constraint() {
    let stand = stand().await;
    let (mut joined, mut root) = stand.both().await;
    open(&mut root, &mut joined, 1).await;
    joined.run("INSERT INTO once VALUES (1), (1)").await;
    let branches = finish(&mut joined, "").await;
    assert_eq!(joined.ask("COMMIT").await, ["E 23505", "Z I"]);
    root.ask(&format!("SELECT pactum.finish('{branches}')")).await;
    assert_eq!(root.ask("COMMIT").await, ["E 40000", "Z I"]);
    assert_eq!(stand.items().await, NONE);
}

#[tokio::test]
async fn an_abort_ends_the_wait_of_a_deferred_constraint() {
    let stand = stand().await;
    let (mut joined, mut root) = stand.both().await;
    let mut holder = stand.client("a").await;
    holder.run("BEGIN; INSERT INTO once VALUES (1)").await;
    open(&mut root, &mut joined, 1).await;
    joined.run("INSERT INTO once VALUES (1)").await;
    finish(&mut joined, "").await;
    joined.send(&query("COMMIT")).await;
    stand.waiting(0, 1).await;

    root.run("ROLLBACK").await;
    assert_eq!(joined.answers().await, ["E 40000", "Z I"]);
    holder.run("ROLLBACK").await;
    assert_eq!(stand.items().await, NONE);
}

#[tokio::test]
async fn it_is_rolled_back_if_the_root_fails() {
    let stand = stand().await;
    let mut joined = stand.client("a").await;
    for end in [Some("COMMIT"), Some("ROLLBACK"), None] {
        let mut root = stand.client("b").await;
        open(&mut root, &mut joined, 1).await;
        root.run("INSERT INTO once VALUES (1), (1)").await;
        commit_joined(&mut root, &mut joined).await;

        if let Some(end) = end {
            assert_eq!(root.ask(end).await[0], if end == "COMMIT" { "E 23505" } else { "C ROLLBACK" });
        }
        drop(root);
        until_sessions(&stand.shop.orders, "usename = 'app' AND xact_start IS NOT NULL", 0).await;
        assert_eq!(prepared(&stand).await, 0);
        assert_eq!(stand.items().await, NONE);
    }
}

#[tokio::test]
async fn the_root_aborts_if_the_waiting_session_ends_or_the_log_refuses() {
    let stand = stand().await;
    let mut root = stand.client("b").await;
    let terminate = "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity \
        WHERE datname = current_database() AND usename = 'app' AND state = 'idle in transaction'";
    for fault in [terminate, "REVOKE INSERT ON pactum.decisions FROM app"] {
        let mut joined = stand.client("a").await;
        open(&mut root, &mut joined, 1).await;
        commit_joined(&mut root, &mut joined).await;

        stand.send(0, fault).await;
        let answers = root.ask("COMMIT").await;
        assert_eq!(answers, ["E 40001", "Z I"], "{fault}: {}", root.report);
        assert_eq!(stand.items().await, NONE);
    }
}

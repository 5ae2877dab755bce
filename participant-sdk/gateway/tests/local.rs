//! `pactum.begin_local` opens a transaction that becomes a branch only when it needs another database. The log is in `a`.

use pactum_test_kit::Sql as _;
use pactum_test_kit::wait::until;

use crate::client::{Client, extended, sync};
use crate::last_branch::stand;
use crate::stand::{NONE, Stand};

const BEGIN: &str = "SELECT pactum.begin_local('timeout_ms=600000')";
const COMMIT: &str = "COMMIT /* pactum.finish */";
const IS_BRANCH: &str = "SELECT coalesce(current_setting('pactum.branch', true), '') <> ''";

async fn commit(client: &mut Client, branches: &str) -> String {
    let answer = client.run(&format!("SELECT pactum.finish('{branches}')")).await;
    assert_eq!(client.ask("COMMIT").await, ["C COMMIT", "Z I"]);
    answer
}

/// Joins with an item, and commits that branch. Returns the branch.
async fn join(client: &mut Client, context: &str, item: i32) -> String {
    client.run("BEGIN").await;
    client.run(&format!("SELECT pactum.enter('context={context}')")).await;
    client.insert(item).await;
    commit(client, "").await
}

async fn prepared(stand: &Stand) -> i64 {
    let query = "SELECT count(*) FROM pg_prepared_xacts WHERE database = current_database()";
    stand.shop.orders.value(query).await
}

#[tokio::test]
async fn alone_it_commits_without_a_branch_or_a_decision() {
    let stand = stand().await;
    let cases =
        [("a", None), ("b", None), ("b_strict", None), ("b", Some("BEGIN ISOLATION LEVEL SERIALIZABLE"))];
    for (item, (database, begin)) in (1..).zip(cases) {
        let mut client = stand.client(database).await;
        if let Some(begin) = begin {
            client.run(begin).await;
        }
        assert_eq!(client.ask(BEGIN).await.last().unwrap(), "Z T");
        client.insert(item).await;
        assert_eq!(client.run(IS_BRANCH).await, "f");
        assert_eq!(client.ask(COMMIT).await, ["C COMMIT", "Z I"]);

        client.run(BEGIN).await;
        client.insert(item + 10).await;
        client.run("ROLLBACK").await;
    }
    assert_eq!(stand.items().await, [vec![1], vec![2, 3, 4]]);
    assert_eq!(stand.shop.orders.value::<i64>("SELECT count(*) FROM pactum.decisions").await, 0);
}

#[tokio::test]
async fn its_root_commits_last_whenever_it_enters() {
    let stand = stand().await;
    let (mut joined, mut root) = stand.both().await;
    for (item, enters_first) in [(1, true), (2, false)] {
        let first = root.run(BEGIN).await;
        root.insert(item).await;
        let context = if enters_first { root.run("SELECT pactum.enter()").await } else { first };
        let branch = join(&mut joined, &context, item).await;
        if !enters_first {
            root.run(&format!("SELECT pactum.enter('context={context}')")).await;
        }
        let receipt = commit(&mut root, &branch).await;
        assert_eq!(root.run(&format!("SELECT pactum.outcome('{receipt}')")).await, "committed");

        let gid = context.split('-').nth(1).unwrap();
        let query = format!(
            "SELECT details::json #>> '{{labels,pactum.order}}' FROM pactum.decisions WHERE gid = '{gid}'"
        );
        let order: String = stand.shop.orders.value(&query).await;
        assert!(order.ends_with(&format!(",{}", &branch[..16])), "{branch} is not innermost in {order}");
    }
    assert_eq!(stand.items().await, [[1, 2]; 2]);
}

#[tokio::test]
async fn it_cannot_commit_alone_beside_another_branch() {
    let stand = stand().await;
    let (mut joined, mut root) = stand.both().await;
    let context = root.run(BEGIN).await;
    root.insert(1).await;
    let branch = join(&mut joined, &context, 1).await;
    assert_eq!(prepared(&stand).await, 1);

    assert_eq!(root.ask(&format!("SELECT pactum.finish('{branch}')")).await, ["E 25000", "Z E"]);
    root.run("ROLLBACK").await;
    until("the joined branch is rolled back", async || prepared(&stand).await == 0).await;
    assert_eq!(stand.items().await, NONE);
}

#[tokio::test]
async fn only_its_client_commits_it() {
    let stand = Stand::start().await;
    for (before, commit) in [("SELECT 1", "COMMIT"), ("SELECT pactum.enter()", COMMIT)] {
        let mut client = stand.client("b").await;
        client.run(BEGIN).await;
        client.insert(1).await;
        client.run(before).await;
        assert_eq!(client.ask(commit).await, ["F 25000"]);
    }
    assert_eq!(stand.items().await, NONE);
}

#[tokio::test]
async fn a_deferred_constraint_keeps_its_error() {
    let (_stand, mut client) = Stand::with_client("b").await;
    client.run("CREATE TEMPORARY TABLE pairs (n int UNIQUE DEFERRABLE INITIALLY DEFERRED)").await;
    client.run(BEGIN).await;
    client.run("INSERT INTO pairs VALUES (1), (1)").await;
    assert_eq!(client.ask(COMMIT).await, ["E 23505", "Z I"]);
}

#[tokio::test]
async fn after_an_error_its_commit_fails() {
    let (stand, mut client) = Stand::with_client("b").await;
    client.run(BEGIN).await;
    client.insert(1).await;
    client.ask("SELECT 1 / 0").await;
    assert_eq!(client.ask(COMMIT).await, ["E 40000", "Z I"]);
    assert_eq!(stand.items().await, NONE);
}

#[tokio::test]
async fn it_aborts_at_its_deadline() {
    let (stand, mut client) = Stand::with_client("b").await;
    for (aborted, work) in [(1, None), (2, Some("SELECT pg_sleep(600)"))] {
        client.run("SELECT pactum.begin_local('timeout_ms=300')").await;
        if let Some(work) = work {
            assert!(client.ask(work).await.contains(&String::from("E 40000")));
        }
        let line = format!("branches_total{{database=\"b\",result=\"aborted\"}} {aborted}");
        until("it has aborted", async || stand.counts(&line)).await;
        assert_eq!(client.ask("INSERT INTO items VALUES (1)").await, ["E 40000", "Z E"]);
        assert!(client.report.contains("deadline"), "{}", client.report);
        client.run("ROLLBACK").await;
    }
    assert_eq!(stand.items().await, NONE);
}

#[tokio::test]
async fn a_wrong_call_is_refused() {
    let (stand, mut client) = Stand::with_client("b").await;
    assert!(
        client.exchange(&[extended(BEGIN), sync()]).await.ends_with(&["E 22023", "Z I"].map(String::from))
    );

    let other = stand.client("a").await.run(BEGIN).await;
    assert_eq!(
        client.ask(&format!("SELECT pactum.begin_local('context={other}')")).await,
        ["E 22023", "Z I"]
    );
    for (call, error) in [
        (BEGIN, "E 25001"),
        ("SELECT pactum.turn()", "E 25000"),
        (&format!("SELECT pactum.enter('context={other}')"), "E 22023"),
    ] {
        client.run(BEGIN).await;
        client.insert(1).await;
        assert_eq!(client.ask(call).await, [error, "Z E"]);
        client.run("ROLLBACK").await;
    }
    assert_eq!(stand.items().await, NONE);
}

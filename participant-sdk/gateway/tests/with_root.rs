//! A joined branch in the log's database commits together with the decision, if its COMMIT is sent with the root's. The log is in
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
    assert_eq!(enter(joined, &format!("commit=with_root&context={context}"), item).await, "with_root");
    context
}

async fn finish(client: &mut Client, branches: &str) -> String {
    client.run(&format!("SELECT pactum.finish('{branches}')")).await
}

/// Sends the COMMIT of the joined branch, and waits until its check at the server has ended.
async fn commit_ahead(stand: &Stand, joined: &mut Client) {
    joined.send(&query("COMMIT")).await;
    until_sessions(&stand.shop.orders, "state = 'idle in transaction' AND query LIKE '%remote_apply%'", 1)
        .await;
}

/// Sends the COMMIT of the root, and waits until that is prepared.
async fn commit_root_ahead(stand: &Stand, root: &mut Client) {
    root.send(&query("COMMIT")).await;
    let prepared = "SELECT count(*) FROM pg_prepared_xacts WHERE database = current_database()";
    until("the root is prepared", async || stand.shop.stock.value::<i64>(prepared).await == 1).await;
}

#[tokio::test]
async fn either_commit_may_arrive_first() {
    let stand = stand().await;
    let (mut joined, mut root) = stand.both().await;
    for (item, is_root_ahead) in [(1, false), (2, true)] {
        open(&mut root, &mut joined, item).await;
        let receipt = finish(&mut root, &finish(&mut joined, "").await).await;
        if is_root_ahead {
            commit_root_ahead(&stand, &mut root).await;
            joined.send(&query("COMMIT")).await;
        } else {
            commit_ahead(&stand, &mut joined).await;
            root.send(&query("COMMIT")).await;
        }
        assert_eq!([root.answers().await, joined.answers().await], [COMMITTED; 2]);
        assert_eq!(root.run(&format!("SELECT pactum.outcome('{receipt}')")).await, "committed");
    }
    assert_eq!(stand.items().await, [[1, 2]; 2]);
    assert_eq!(were_last(&stand).await, [1, 2]);
}

#[tokio::test]
async fn the_offer_is_declined_where_the_branch_cannot_be_last() {
    let stand = stand().await;
    let other = stand.second().await;
    let cases = [
        (&stand, "a", "b", ""),
        (&other, "b", "a", ""),
        (&stand, "b", "a", "READ ONLY"),
        (&stand, "b", "a", "ISOLATION LEVEL SERIALIZABLE"),
    ];
    for (item, (gateway, first, second, mode)) in (1..).zip(cases) {
        let (mut root, mut joined) = (stand.client(first).await, gateway.client(second).await);
        let context = enter(&mut root, "", item).await;
        joined.run(&format!("BEGIN {mode}")).await;
        let answer = joined.run(&format!("SELECT pactum.enter('commit=with_root&context={context}')")).await;
        assert_eq!(answer, "before_root", "case {item}");

        let branches = finish(&mut joined, "").await;
        joined.run("COMMIT").await;
        finish(&mut root, &branches).await;
        root.run("COMMIT").await;
    }
    assert_eq!(stand.items().await, [vec![1], vec![2, 3, 4]]);

    let mut client = stand.client("a").await;
    for options in ["commit=with_root", "commit=later"] {
        client.run("BEGIN").await;
        assert_eq!(client.ask(&format!("SELECT pactum.enter('{options}')")).await, ["E 22023", "Z E"]);
        client.run("ROLLBACK").await;
    }
}

#[tokio::test]
async fn it_is_prepared_if_another_branch_commits_before_it() {
    let stand = stand().await;
    let (mut joined, mut root) = stand.both().await;
    let mut inner = stand.client("b").await;
    for (item, is_named) in [(1, true), (2, false)] {
        // The stand has only two databases, so the third branch shares one with the root.
        let context = open_with(&mut root, &mut joined, "branches=separate", item).await;
        let inner_branch = inner.join(&context).await;
        inner.insert(-item).await;
        inner.run("COMMIT").await;
        root.include(&inner_branch).await;

        let branches = finish(&mut joined, if is_named { &inner_branch } else { "" }).await;
        finish(&mut root, branches.rsplit(',').next().unwrap()).await;
        let answers = if is_named {
            (joined.ask("COMMIT").await, root.ask("COMMIT").await)
        } else {
            tokio::join!(joined.ask("COMMIT"), root.ask("COMMIT"))
        };
        assert_eq!(<[_; 2]>::from(answers), [COMMITTED; 2]);
    }
    assert_eq!(stand.items().await, [vec![1, 2], vec![-2, -1, 1, 2]]);
    assert_eq!(were_last(&stand).await, [0; 0]);
}

#[tokio::test]
async fn it_is_prepared_if_its_login_may_not_write_the_log() {
    let (stand, mut joined, mut root) = Stand::with_both().await;
    open(&mut root, &mut joined, 1).await;
    finish(&mut root, &finish(&mut joined, "").await).await;
    let answers = tokio::join!(root.ask("COMMIT"), joined.ask("COMMIT"));
    assert_eq!(<[_; 2]>::from(answers), [COMMITTED; 2]);
    assert_eq!((stand.items().await, were_last(&stand).await), ([vec![1], vec![1]], vec![]));
}

#[tokio::test]
async fn its_deferred_constraints_are_checked_before_the_root_commits() {
    let stand = stand().await;
    let (mut joined, mut root) = stand.both().await;
    open(&mut root, &mut joined, 1).await;
    joined.run("INSERT INTO once VALUES (1), (1)").await;
    assert_eq!(joined.ask("SELECT pactum.finish('')").await, ["E 23505", "Z E"]);
    for client in [&mut joined, &mut root] {
        client.run("ROLLBACK").await;
    }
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
    joined.send(&query("SELECT pactum.finish('')")).await;
    stand.waiting(0, 1).await;

    root.run("ROLLBACK").await;
    assert_eq!(joined.answers().await, ["E 40000", "Z E"]);
    holder.run("ROLLBACK").await;
    assert_eq!(stand.items().await, NONE);
}

#[tokio::test]
async fn its_commit_returns_without_effect_if_the_root_fails() {
    let stand = stand().await;
    let mut joined = stand.client("a").await;
    for end in [Some("COMMIT"), Some("ROLLBACK"), None] {
        let mut root = stand.client("b").await;
        open(&mut root, &mut joined, 1).await;
        root.run("INSERT INTO once VALUES (1), (1)").await;
        finish(&mut root, &finish(&mut joined, "").await).await;
        commit_ahead(&stand, &mut joined).await;

        if let Some(end) = end {
            assert_eq!(root.ask(end).await[0], if end == "COMMIT" { "E 23505" } else { "C ROLLBACK" });
        }
        drop(root);
        assert_eq!(joined.answers().await.last().unwrap(), "Z I");
        assert_eq!(stand.items().await, NONE);
    }
}

#[tokio::test]
async fn the_root_aborts_if_the_announced_commit_does_not_come() {
    let stand = stand().await;
    let mut root = stand.client("b").await;
    for rolls_back in [true, false] {
        let mut joined = stand.client("a").await;
        open(&mut root, &mut joined, 1).await;
        finish(&mut root, &finish(&mut joined, "").await).await;
        commit_root_ahead(&stand, &mut root).await;

        if rolls_back {
            joined.run("ROLLBACK").await;
        }
        drop(joined);
        assert_eq!(root.answers().await, ["E 40000", "Z I"]);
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
        finish(&mut root, &finish(&mut joined, "").await).await;
        commit_ahead(&stand, &mut joined).await;

        stand.send(0, fault).await;
        let answers = root.ask("COMMIT").await;
        assert!(answers[0].starts_with("E 4000"), "{fault}: {answers:?} {}", root.report);
        joined.answers().await;
        assert_eq!(stand.items().await, NONE);
    }
}

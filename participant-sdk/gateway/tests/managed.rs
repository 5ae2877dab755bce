//! Tests the SQL functions that the gateway offers to client libraries. `pactum.enter` starts or joins a transaction,
//! `pactum.turn` waits until this database shows the commits that the client may have seen in others, and
//! `pactum.finish` comes before COMMIT. `tests/frameworks` tests the libraries themselves.

use std::time::Duration;

use pactum_test_kit::Sql as _;
use pactum_test_kit::wait::until;
use pactum_timers::sdk::CATCH_UP;

use crate::client::{Client, extended, parse, prepared, sync};
use crate::stand::{NONE, Stand};

async fn try_enter(client: &mut Client, options: &str) -> Vec<String> {
    client.run("BEGIN").await;
    client.ask(&format!("SELECT pactum.enter('{options}')")).await
}

/// Begins a transaction, calls `pactum.enter` with these options, and inserts `item`. Returns the transaction's
/// context, with which other connections can join it.
async fn enter(client: &mut Client, options: &str, item: i32) -> String {
    client.run("BEGIN").await;
    let context = client.run(&format!("SELECT pactum.enter('timeout_ms=600000&{options}')")).await;
    client.insert(item).await;
    context
}

async fn commit(client: &mut Client, branches: &str) -> String {
    let answer = client.run(&format!("SELECT pactum.finish('{branches}')")).await;
    client.run("COMMIT").await;
    answer
}

#[tokio::test]
async fn a_root_gets_a_receipt_with_and_without_other_branches() {
    let stand = Stand::start().await;
    let (mut a, mut b) = (stand.client("a_strict").await, stand.client("b").await);
    let context = enter(&mut a, "name=it%27s+a+sale&traceparent=invalid", 1).await;
    enter(&mut b, &format!("context={context}"), 1).await;
    assert_eq!(a.run("SELECT pactum.turn()").await, "ok");
    let receipt = commit(&mut a, &commit(&mut b, "").await).await;
    assert_eq!(b.run(&format!("SELECT pactum.outcome('{receipt}')")).await, "committed");

    let call = |name| [parse("", &format!("SELECT pactum.{name}($1)")), prepared("", Some(""))].concat();
    let work = extended("INSERT INTO items VALUES (2)");
    let answers = a
        .exchange(&[extended("BEGIN"), call("enter"), work, call("finish"), extended("COMMIT"), sync()])
        .await;
    let receipt = answers.iter().rev().find_map(|answer| answer.strip_prefix("D ")).unwrap();
    assert_eq!(b.run(&format!("SELECT pactum.outcome('{receipt}')")).await, "committed");
    assert_eq!(stand.items().await, [vec![1, 2], vec![1]]);
}

#[tokio::test]
async fn a_sole_branch_that_has_only_read_is_neither_prepared_nor_recorded() {
    let stand = Stand::start().await;
    // The log is in `a`. PostgreSQL would refuse to prepare the NOTIFY.
    for (database, mode) in
        [("a", ""), ("b", ""), ("a", "READ ONLY"), ("b_strict", "ISOLATION LEVEL SERIALIZABLE")]
    {
        let (mut client, mut listener) = (stand.client(database).await, stand.client(database).await);
        listener.run("LISTEN news").await;
        client.run(&format!("BEGIN {mode}")).await;
        client.run("SELECT pactum.enter('')").await;
        client.run("SELECT count(*), pg_advisory_xact_lock(1), pg_notify('news', 'read') FROM items").await;
        let receipt = commit(&mut client, "").await;

        assert_eq!(client.run(&format!("SELECT pactum.outcome('{receipt}')")).await, "committed");
        until("the notification", async || hears(&mut listener).await).await;
        assert_eq!(listener.run("SELECT pg_try_advisory_xact_lock(1)").await, "t");
    }
    assert_eq!(stand.shop.orders.value::<i64>("SELECT count(*) FROM pactum.decisions").await, 0);
    assert!(stand.counts(r#"branches_total{database="b",result="committed"} 2"#));
}

/// Whether a notification has arrived.
async fn hears(listener: &mut Client) -> bool {
    listener.ask("SELECT").await.iter().any(|answer| answer.starts_with('A'))
}

#[tokio::test]
async fn a_reader_aborts_if_it_does_not_name_the_branch_of_a_service() {
    let (stand, mut a, mut b) = Stand::with_both().await;
    a.run("BEGIN").await;
    let context = a.run("SELECT pactum.enter('')").await;
    enter(&mut b, &format!("context={context}"), 1).await;
    commit(&mut b, "").await;

    a.run("SELECT pactum.finish('')").await;
    assert_eq!(a.ask("COMMIT").await, ["E 40000", "Z I"]);
    assert_eq!(stand.items().await, NONE);
}

#[tokio::test]
async fn a_cursor_of_a_sole_branch_cannot_write_in_its_commit() {
    let stand = Stand::start().await;
    for database in ["a", "b"] {
        let mut client = stand.client(database).await;
        let function =
            "CREATE FUNCTION add() RETURNS int LANGUAGE sql AS 'INSERT INTO items VALUES (1) RETURNING 1'";
        stand.send(usize::from(database == "b"), function).await;
        client.run("BEGIN").await;
        client.run("SELECT pactum.enter('')").await;
        client.run("DECLARE late CURSOR WITH HOLD FOR SELECT add()").await;
        client.run("SELECT pactum.finish('')").await;
        assert_eq!(client.ask("COMMIT").await, ["E 0A000", "Z I"], "{database}");
    }
    assert_eq!(stand.items().await, NONE);
}

#[tokio::test]
async fn a_sole_branch_is_recorded_if_it_has_written_or_may_have() {
    let (stand, mut b) = Stand::with_client("b").await;
    enter(&mut b, "", 1).await;
    commit(&mut b, "").await;

    // A write to a foreign table would assign no xid.
    stand.send(1, "CREATE FOREIGN DATA WRAPPER none; CREATE SERVER far FOREIGN DATA WRAPPER none").await;
    b.run("BEGIN").await;
    b.run("SELECT pactum.enter('')").await;
    commit(&mut b, "").await;
    assert_eq!(stand.shop.orders.value::<i64>("SELECT count(*) FROM pactum.decisions").await, 2);
    assert_eq!(stand.items().await, [vec![], vec![1]]);
}

#[tokio::test]
async fn only_a_branch_that_declines_the_waiting_rule_does_not_wait() {
    CATCH_UP.set(Duration::from_millis(20));
    let (stand, mut a, mut b) = Stand::with_both().await;
    let (_other, mut other_root) = stand.unclear(2).await;
    let context = enter(&mut a, "waiting_rule=off", 1).await;
    assert_eq!(try_enter(&mut b, &format!("context={context}")).await, ["E 55000", "Z E"]);
    b.run("ROLLBACK").await;

    enter(&mut b, &format!("context={context}&waiting_rule=off"), 1).await;
    assert_eq!(b.run("SELECT pactum.turn()").await, "ok");
    stand.repair_log().await;
    commit(&mut a, &commit(&mut b, "").await).await;
    other_root.run("ROLLBACK").await;
    assert_eq!(stand.items().await, [[1], [1]]);
}

#[tokio::test]
async fn invalid_options_are_refused() {
    let (_stand, mut a) = Stand::with_client("a").await;
    for options in [
        "context=",
        "context=%ff",
        "contxt=1",
        "timeout_ms=0",
        "timeout_ms=3600001",
        "savepoints",
        "30",
        "waiting_rule=no",
    ] {
        assert_eq!(try_enter(&mut a, options).await, ["E 22023", "Z E"], "{options}");
        a.run("ROLLBACK").await;
    }
}

#[tokio::test]
async fn a_second_branch_in_a_database_is_refused_at_any_gateway_until_the_first_is_withdrawn() {
    let stand = Stand::start().await;
    let second = stand.second().await;
    let ((mut a, mut b), mut other) = (stand.both().await, second.client("b").await);
    // At SERIALIZABLE, the gateway restarts a joined branch at its first statement, to give it a fresh snapshot. That
    // restart must not be refused as a second branch.
    b.run("SET default_transaction_isolation = serializable").await;
    let options = format!("context={}", a.begin().await);

    enter(&mut other, &options, 1).await;
    assert_eq!(try_enter(&mut b, &options).await, ["E 25002", "Z E"]);
    b.run("ROLLBACK").await;
    other.run("ROLLBACK").await;

    enter(&mut b, &options, 2).await;
    a.include(&commit(&mut b, "").await).await;
    assert_eq!(try_enter(&mut other, &options).await, ["E 25002", "Z E"]);
    a.run("COMMIT").await;
    assert_eq!(stand.items().await, [vec![], vec![2]]);
}

#[tokio::test]
async fn a_second_branch_that_only_reads_is_refused_at_the_end() {
    let stand = Stand::start().await;
    let (mut a, mut other) = (stand.client("a").await, stand.client("a").await);
    let context = enter(&mut a, "", 1).await;
    other.run("BEGIN READ ONLY").await;
    let branch = other.run(&format!("SELECT pactum.join('{context}')")).await;
    other.run("COMMIT").await;
    assert_eq!(a.ask(&format!("SELECT pactum.finish('{branch}')")).await, ["E 25002", "Z E"]);
    a.run("ROLLBACK").await;
    assert_eq!(stand.items().await, NONE);
}

#[tokio::test]
async fn the_application_can_neither_begin_nor_commit_by_hand() {
    let stand = Stand::start().await;
    for statement in ["COMMIT", "begin", "START TRANSACTION; INSERT INTO items VALUES (2)"] {
        let mut a = stand.client("a").await;
        enter(&mut a, "", 1).await;
        assert_eq!(a.ask(statement).await.last().unwrap(), "F 25000", "{statement}");
        assert_eq!(stand.items().await, NONE);
    }

    let mut a = stand.client("a").await;
    enter(&mut a, "", 1).await;
    a.run("ROLLBACK AND CHAIN").await;
    assert_eq!(a.ask("SELECT pactum.finish()").await, ["E 25000", "Z E"]);
}

#[tokio::test]
async fn a_savepoint_around_work_elsewhere_must_cover_all_databases() {
    let (stand, mut a) = Stand::with_client("a").await;
    for (item, options, steps, end) in [
        (1, "", "SAVEPOINT own,turn,ROLLBACK TO own", "E 40000"),
        (2, "", "SAVEPOINT own,SAVEPOINT pactum_1,turn,RELEASE pactum_1,ROLLBACK TO own", "E 40000"),
        (3, "", "SAVEPOINT own,turn,RELEASE own,SAVEPOINT own,ROLLBACK TO own", "C COMMIT"),
        (
            4,
            "",
            "SAVEPOINT pactum_1,SAVEPOINT own,turn,ROLLBACK TO pactum_1,SAVEPOINT own,ROLLBACK TO own",
            "C COMMIT",
        ),
        (5, "savepoints=ow", "SAVEPOINT own,turn,ROLLBACK TO own", "C COMMIT"),
        (6, "waiting_rule=off", "SAVEPOINT own,turn,ROLLBACK TO own", "E 40000"),
    ] {
        enter(&mut a, options, item).await;
        for step in steps.replace("turn", "SELECT pactum.turn()").split(',') {
            a.run(step).await;
        }
        a.run("SELECT pactum.finish()").await;
        assert_eq!(a.ask("COMMIT").await, [end, "Z I"], "{steps}");
    }
    assert_eq!(stand.items().await[0], [3, 4, 5]);
}

#[tokio::test]
async fn a_failed_wait_is_an_error_that_no_savepoint_undoes() {
    CATCH_UP.set(Duration::from_millis(20));
    let (stand, mut a, mut b) = Stand::with_both().await;
    let context = enter(&mut a, "", 1).await;
    enter(&mut b, &format!("context={context}"), 1).await;
    let (_other, mut other_root) = stand.unclear(2).await;

    b.run("SAVEPOINT pactum_1").await;
    assert_eq!(b.ask("SELECT pactum.turn()").await, ["E 55000", "Z E"]);
    stand.repair_log().await;

    b.run("ROLLBACK TO pactum_1").await;
    b.run("SELECT pactum.finish()").await;
    assert_eq!(b.ask("COMMIT").await, ["E 40000", "Z I"]);
    a.run("ROLLBACK").await;
    other_root.run("ROLLBACK").await;
    assert_eq!(stand.items().await, NONE);
}

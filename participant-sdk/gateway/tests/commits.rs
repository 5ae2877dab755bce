//! The four calls and COMMIT, in both protocols.

use pactum_postgres_server::MysqlKind;
use pactum_proto::headers::{EnlistedHeader, format_enlisted};
use pactum_test_kit::{Psql as _, Sql as _, mysql, postgres};
use sqlx::Connection as _;

use crate::client::{bind, execute, extended, message, parse, prepared, query, sync};
use crate::stand::{NONE, Stand, as_given, server};

#[tokio::test]
async fn a_joined_commit_prepares_and_the_roots_commits_everywhere() {
    let (stand, mut a, mut b) = Stand::with_both().await;
    let branch = b.join(&a.begin().await).await;
    b.insert(1).await;
    assert_eq!(b.ask("COMMIT").await, ["C COMMIT", "Z I"]);
    assert_eq!(b.run("SELECT count(*) FROM items").await, "0");
    a.insert(1).await;
    let outcome = format!("SELECT pactum.outcome('{}')", a.include(&branch).await);
    assert_eq!(b.run(&outcome).await, "pending");
    assert_eq!(a.ask("end work; -- done").await, ["C COMMIT", "Z I"]);
    assert_eq!(b.run("SELECT count(*) FROM items").await, "1");
    assert_eq!(b.pipeline(&[&outcome]).await, ["1", "2", "D committed", "C SELECT 1", "Z I"]);
    assert_eq!(stand.items().await, [[1], [1]]);
    assert!(stand.counts(r#"branches_total{database="a",result="committed"} 1"#));
    assert!(stand.counts(r#"branches_total{database="b",result="prepared"} 1"#));
}

/// As JDBC does: it prepares COMMIT once, and sends BEGIN together with the first statement.
#[tokio::test]
async fn prepared_statements_act_at_each_execute_and_the_unnamed_one_survives() {
    let (stand, mut a, mut b) = Stand::with_both().await;
    let statements = [("b", "BEGIN"), ("c", "COMMIT"), ("j", "SELECT pactum.join($1) AS branch")];
    b.send(&statements.map(|(name, text)| parse(name, text)).concat()).await;
    b.exchange(&[parse("", "INSERT INTO items VALUES ($1)"), sync()]).await;
    for id in ["1", "2"] {
        let context = a.begin().await;
        let work = [prepared("j", Some(&context)), prepared("", Some(id))].concat();
        let mut answers = b.exchange(&[prepared("b", None), work, prepared("c", None), sync()]).await;
        let branch = answers.remove(3);
        assert_eq!(answers, ["2", "C BEGIN", "2", "C SELECT 1", "2", "C INSERT 0 1", "2", "C COMMIT", "Z I"]);
        a.include(&branch[2..]).await;
        a.run(if id == "1" { "COMMIT" } else { "ROLLBACK" }).await;
    }
    assert_eq!(stand.items().await, [vec![], vec![1]]);
}

#[tokio::test]
async fn a_parse_that_was_skipped_or_refused_does_not_change_what_a_name_means() {
    let (stand, mut a) = Stand::with_client("a").await;
    a.exchange(&[parse("x", "SELECT 7"), parse("c", "COMMIT"), sync()]).await;
    assert_eq!(a.exchange(&[parse("x", "COMMIT"), message(b'C', b"Sc\0"), sync()]).await, ["E 42P05", "Z I"]);
    a.begin().await;
    a.insert(1).await;
    assert_eq!(a.exchange(&[prepared("x", None), sync()]).await, ["2", "D 7", "C SELECT 1", "Z T"]);
    assert_eq!(a.exchange(&[prepared("c", None), sync()]).await, ["2", "C COMMIT", "Z I"]);
    assert_eq!(stand.items().await, [vec![1], vec![]]);
}

#[tokio::test]
async fn binary_arguments_and_results_work_also_after_a_pools_reset() {
    let stand = Stand::start().await;
    let mut a = postgres::connect(&format!("postgres://scram:secret@127.0.0.1:{}/a", stand.port)).await;
    stand.send(0, "GRANT app TO scram").await;
    for id in [1, 2] {
        let mut local = a.begin().await.unwrap();
        let begin = sqlx::query_scalar("SELECT pactum.begin($1)").bind(77_i64).persistent(false);
        let context: String = begin.fetch_one(&mut *local).await.unwrap();
        assert!(
            (20..77).contains(&pactum::Context::parse(&context).unwrap().time_left().as_secs()),
            "{context}"
        );
        let insert = sqlx::query("INSERT INTO items VALUES ($1)").bind(id).persistent(false);
        insert.execute(&mut *local).await.unwrap();
        local.commit().await.unwrap();
        a.run("DISCARD ALL").await;
    }
    assert_eq!(stand.items().await, [vec![1, 2], vec![]]);
}

#[tokio::test]
async fn a_refused_call_fails_its_transaction() {
    let (_stand, mut a) = Stand::with_client("a").await;
    let cases: [(&[&str], &str, &str); 9] = [
        (&[], "begin()", "25P01"),
        (&["BEGIN", "SELECT pactum.begin()"], "begin()", "25001"),
        (&["BEGIN", "SELECT 1/0"], "begin()", "25P02"),
        (&["BEGIN"], "begin(0)", "22023"),
        (&["BEGIN"], "join(NULL)", "22023"),
        (&["BEGIN"], "join('nonsense')", "22023"),
        (&["BEGIN"], "include('x')", "25000"),
        (&["BEGIN", "SELECT pactum.begin()"], "include('')", "22023"),
        (&[], "outcome('nonsense')", "22023"),
    ];
    for (before, call, code) in cases {
        let call = format!("SELECT pactum.{call}");
        for messages in [vec![query(&call)], vec![extended(&call), extended("SELECT 'skipped'"), sync()]] {
            for statement in before {
                a.ask(statement).await;
            }
            let answers = a.exchange(&messages).await;
            let expected = [format!("E {code}"), format!("Z {}", if before.is_empty() { 'I' } else { 'E' })];
            assert!(answers.ends_with(&expected), "{before:?} {call}: {answers:?} {}", a.report);
            a.run("ROLLBACK").await;
        }
    }
}

#[tokio::test]
async fn a_branch_that_is_not_committed_or_not_included_aborts_all() {
    let stand = Stand::start().await;
    for end in ["ROLLBACK", "SELECT 'still open'"] {
        let (mut a, mut b) = stand.open(1).await;
        b.run(end).await;
        assert_eq!(a.ask("COMMIT").await, ["E 40000", "Z I"]);
        assert!(a.report.contains("in b had not committed"), "{}", a.report);
        assert_eq!(stand.items().await, NONE);
    }
    let (mut a, mut b) = stand.both().await;
    b.join(&a.begin().await).await;
    for client in [&mut b, &mut a] {
        client.insert(1).await;
    }
    b.run("COMMIT").await;
    assert_eq!(a.pipeline(&["COMMIT", "SELECT 1"]).await, ["1", "2", "E 40000", "Z I"]);
    assert_eq!(stand.items().await, NONE);
}

#[tokio::test]
async fn only_its_own_rollback_withdraws_a_branch_that_is_not_included() {
    let stand = Stand::start().await;
    let cases = [
        (1, Some("ROLLBACK"), "C COMMIT"),
        (2, Some("COMMIT"), "E 40000"),
        (3, Some("SELECT 'open'"), "E 40000"),
        (4, None, "E 40000"),
    ];
    for (id, end, answer) in cases {
        let ((mut a, mut fallback), mut first) = (stand.both().await, stand.client("b").await);
        a.run("BEGIN").await;
        let context = a.run("SELECT pactum.begin_separate()").await;
        first.join(&context).await;
        first.insert(0).await;
        match end {
            Some(end) => drop(first.run(end).await),
            None => drop(first),
        }
        a.include(&fallback.join(&context).await).await;
        for client in [&mut a, &mut fallback] {
            client.insert(id).await;
        }
        fallback.run("COMMIT").await;
        assert_eq!(a.ask("COMMIT").await, [answer, "Z I"], "{end:?}");
        assert!(id == 1 || a.report.contains("not named"), "{}", a.report);
        assert_eq!(stand.items().await, [[1], [1]]);
    }
    assert_eq!(stand.gateway.violations(), 0);
}

/// PostgreSQL itself would answer the first COMMIT with success.
#[tokio::test]
async fn a_swallowed_error_and_a_deferred_constraint_fail_the_commit() {
    let stand = Stand::start().await;
    for (statement, error) in [("SELECT 1/0", "E 40000"), ("INSERT INTO once VALUES (1), (1)", "E 23505")] {
        let (mut a, mut b) = stand.open(1).await;
        b.ask(statement).await;
        assert_eq!(b.ask("COMMIT").await, [error, "Z I"]);
        assert_eq!(a.ask("COMMIT").await, ["E 40000", "Z I"]);
        let (mut a, _b) = stand.prepared(2).await;
        a.ask(statement).await;
        assert_eq!(a.ask("COMMIT").await, [error, "Z I"]);
        assert_eq!(stand.items().await, NONE);
    }
}

/// C13.
#[tokio::test]
async fn a_commit_that_the_gateway_misses_never_commits_half_in_silence() {
    let stand = Stand::start().await;
    let long = format!("COMMIT /*{}*/", " ".repeat(70_000));
    let after_much = format!("INSERT INTO items SELECT length('{}'); COMMIT", "'';".repeat(400_000));
    let hidden = [
        "SELECT 1; COMMIT",
        "CLOSE ALL; COMMIT",
        "ROLLBACK TO older; COMMIT",
        "COMMIT AND CHAIN",
        "; COMMIT",
        "PREPARE TRANSACTION 'x'",
        "EXECUTE ending",
        r"SELECT 'O\'Brien'; COMMIT",
        &long,
        &after_much,
    ];
    for text in hidden {
        let (mut a, mut b) = stand.both().await;
        b.exchange(&[parse("ending", "COMMIT"), sync()]).await;
        b.run("SET standard_conforming_strings = off").await;
        b.run("BEGIN; INSERT INTO items VALUES (1); SAVEPOINT older").await;
        let branch = b.run(&format!("SELECT pactum.join('{}')", a.begin().await)).await;
        a.include(&branch).await;
        assert_eq!(b.ask(text).await, ["E 25000", "Z E"], "{text:.40}");
        b.run("ROLLBACK").await;
        assert!(a.ask("COMMIT").await[0].ends_with(" 40000"));
        assert_eq!(stand.items().await, NONE);
    }
    let (mut a, mut b) = stand.open(1).await;
    assert_eq!(b.ask("DO 'BEGIN COMMIT; END'").await, ["E 2D000", "Z E"]);
    b.run("ROLLBACK").await;
    a.run("ROLLBACK").await;

    // No number of names lets the gateway forget a COMMIT.
    let (mut a, mut b) = stand.open(2).await;
    for batch in 0..49 {
        let names = (0..100).map(|number| parse(&format!("c{batch}_{number}"), "COMMIT"));
        b.exchange(&names.chain([sync()]).collect::<Vec<_>>()).await;
    }
    let names = (0..200).map(|number| parse(&format!("e{number}"), "EXECUTE c0_0"));
    let answers = b.exchange(&names.chain([query("EXECUTE c0_0")]).collect::<Vec<_>>()).await;
    assert_eq!(answers.last().unwrap(), "F 08P01");
    assert_eq!(a.ask("COMMIT").await, ["E 40000", "Z I"]);
    assert_eq!(stand.items().await, NONE);

    // A client that disguises the name is found out afterwards.
    let (mut a, mut b) = stand.open(2).await;
    b.run("SET client_encoding = LATIN1").await;
    b.exchange(&[parse("é", "COMMIT"), sync()]).await;
    b.run("SET client_encoding = UTF8").await;
    assert_eq!(b.exchange(&[bind("", "Ã©", None), execute(""), sync()]).await.last().unwrap(), "F 2DP01");
    assert_eq!(a.ask("COMMIT").await, ["E 40000", "Z I"]);
    assert!(stand.counts(r#"branches_total{database="b",result="escaped"} 1"#));
}

#[tokio::test]
async fn a_notification_of_the_root_is_heard_only_after_a_commit() {
    let (stand, mut a, mut b) = Stand::with_both().await;
    let mut listener = sqlx::postgres::PgListener::connect_with(&stand.shop.orders).await.unwrap();
    listener.listen("news").await.unwrap();
    for (end, answer) in [("ROLLBACK", "E 40000"), ("COMMIT", "C COMMIT")] {
        a.run("BEGIN READ ONLY").await;
        let branch = b.join(&a.run("SELECT pactum.begin()").await).await;
        a.run(&format!("NOTIFY news, '{end}'")).await;
        a.include(&branch).await;
        b.run(end).await;
        assert_eq!(a.ask("COMMIT").await, [answer, "Z I"]);
    }
    assert_eq!(listener.recv().await.unwrap().payload(), "COMMIT");
}

/// Django's `iterator()` has such a cursor.
#[tokio::test]
async fn cursors_and_savepoints_of_the_client_work_and_a_branch_may_only_read() {
    let (stand, mut a, mut b) = Stand::with_both().await;
    a.run("DECLARE outer_loop CURSOR WITH HOLD FOR SELECT 5").await;
    let branch = b.join(&a.begin().await).await;
    b.run("SELECT count(*) FROM items").await;
    b.run("COMMIT").await;
    for statement in
        ["INSERT INTO items VALUES (1)", "SAVEPOINT s", "INSERT INTO items VALUES (1)", "ROLLBACK TO s"]
    {
        a.ask(statement).await;
    }
    a.include(&branch).await;
    a.run("COMMIT").await;
    assert_eq!(a.run("FETCH outer_loop").await, "5");
    assert_eq!(stand.items().await, [vec![1], vec![]]);
}

/// Marker tables would make a single branch commit in one phase, which a prepared one cannot.
#[tokio::test]
async fn a_single_branch_commits_in_a_database_with_marker_tables() {
    let stand = Stand::with(server(), |name, url| {
        let (server, database) = (server(), url.rsplit('/').next().unwrap());
        server.sql(database, pactum::PostgresResource::install_sql());
        as_given(name, &server.url(database))
    })
    .await;
    let mut b = stand.client("b").await;
    b.commit_item(1).await;
    assert_eq!(stand.items().await, [vec![], vec![1]]);
}

/// In both directions: the gateway's client is the root, and then the Rust service.
#[tokio::test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs MariaDB: tests/run all")]
async fn one_transaction_spans_a_client_and_a_rust_service_on_mariadb() {
    let (stand, server) = (Stand::start().await, mysql::own(MysqlKind::MariaDb, &[]));
    let pool = sqlx::MySqlPool::connect(&server.url("bank_a")).await.unwrap();
    pool.run("CREATE TABLE items (id INT PRIMARY KEY)").await;
    let mariadb = stand.pactum.mysql("mariadb", pool.clone()).await.unwrap();
    let work = async |context: &pactum::Context, id: i32| {
        let mut branch = mariadb.begin(context).await.unwrap();
        sqlx::query("INSERT INTO items VALUES (?)").bind(id).execute(&mut *branch).await.unwrap();
        branch.enlist().await.unwrap();
    };
    let mut a = stand.client("a").await;
    for (id, end) in [(1, "ROLLBACK"), (2, "COMMIT")] {
        let context = pactum::Context::parse(&a.begin().await).unwrap();
        a.insert(id).await;
        work(&context, id).await;
        let enlisted = EnlistedHeader { branches: context.enlisted(), more: false, too_many: false };
        a.include(&format_enlisted(&enlisted).unwrap()).await;
        a.run(end).await;
    }
    let transaction = stand.pactum.begin().await.unwrap();
    let branch = a.join(&transaction.context().header_value()).await;
    a.insert(3).await;
    a.run("COMMIT").await;
    let response = [(http::HeaderName::from_static("pactum-enlisted"), branch.parse().unwrap())];
    transaction.context().record_response(&response.into_iter().collect());
    work(transaction.context(), 3).await;
    transaction.commit().await.unwrap();
    let rows: Vec<i32> = pool.column("SELECT id FROM items ORDER BY id FOR UPDATE").await;
    assert_eq!((rows, stand.items().await), (vec![2, 3], [vec![2, 3], vec![]]));
}

#[tokio::test]
async fn a_rollback_to_a_savepoint_cannot_undo_an_include_and_aborts_all() {
    let (stand, mut a, mut b) = Stand::with_both().await;
    for (end, answer) in [("ROLLBACK TO s", "E 40000"), ("RELEASE s; SAVEPOINT t; ROLLBACK TO t", "C COMMIT")]
    {
        let branch = b.join(&a.begin().await).await;
        a.run("SAVEPOINT s; INSERT INTO items VALUES (1)").await;
        b.insert(1).await;
        b.run("COMMIT").await;
        a.include(&branch).await;
        a.run(end).await;
        assert_eq!(a.ask("COMMIT").await, [answer, "Z I"]);
    }
    assert_eq!(stand.items().await, [[1], [1]]);
}

#[tokio::test]
async fn the_transaction_after_a_chained_rollback_is_an_ordinary_one() {
    let stand = Stand::start().await;
    let (mut a, _b) = stand.open(1).await;
    let statements = ["SAVEPOINT s", "ROLLBACK AND CHAIN", "INSERT INTO items VALUES (2)", "COMMIT"];
    let answers = a.pipeline(&statements).await;
    assert_eq!(answers[11..], ["C COMMIT", "Z I"]);
    assert_eq!(stand.items().await, [vec![2], vec![]]);
}

#[tokio::test]
async fn a_branch_without_changes_keeps_its_locks_and_cannot_notify() {
    let (_stand, mut a, mut b) = Stand::with_both().await;
    let is_free = "SELECT pg_try_advisory_xact_lock(1)";
    let branch = b.join(&a.begin().await).await;
    assert_eq!(b.run(is_free).await, "t");
    b.run("COMMIT").await;
    assert_eq!(b.run(is_free).await, "f");
    a.include(&branch).await;
    a.run("COMMIT").await;
    assert_eq!(b.run(is_free).await, "t");

    b.join(&a.begin().await).await;
    b.run("NOTIFY news").await;
    assert_eq!(b.ask("COMMIT").await, ["E 0A000", "Z I"]);
    assert!(b.report.contains("Job queues"), "{}", b.report);
}

#[tokio::test]
async fn a_setting_of_the_root_chooses_the_commit_order() {
    let (stand, mut a, mut b) = Stand::with_both().await;
    for (setting, stored) in [("", "unlimited"), ("bounded", "bounded"), ("none", "-")] {
        a.run(&format!("SET pactum.commit_order = '{setting}'")).await;
        let branch = b.join(&a.begin().await).await;
        a.commit_with(&mut b, &branch).await;
        let newest = "SELECT coalesce(substring(details FROM '([a-z]+):'), '-') FROM pactum.decisions ORDER BY number DESC LIMIT 1";
        assert_eq!(stand.shop.orders.value::<String>(newest).await, stored);
    }
    a.run("SET pactum.commit_order = 'sideways'; BEGIN").await;
    assert_eq!(a.ask("SELECT pactum.begin()").await[0], "E 40000");
}

#[tokio::test]
async fn a_branch_takes_its_snapshot_at_its_first_statement() {
    let (stand, mut a, mut b) = Stand::with_both().await;
    for (level, count) in [("repeatable read", "1"), ("serializable", "2")] {
        b.run(&format!("BEGIN ISOLATION LEVEL {level}")).await;
        let branch = b.run(&format!("SELECT pactum.join('{}')", a.begin().await)).await;
        stand.send(1, &format!("INSERT INTO items VALUES ({count})")).await;
        assert_eq!(b.run("SELECT count(*) FROM items").await, count);
        assert_eq!(b.run("SHOW transaction_isolation").await, level);
        a.commit_with(&mut b, &branch).await;
    }

    // Work from before the call stays.
    b.run("BEGIN ISOLATION LEVEL REPEATABLE READ; LOCK items; INSERT INTO items VALUES (3)").await;
    let branch = b.run(&format!("SELECT pactum.join('{}')", a.begin().await)).await;
    a.commit_with(&mut b, &branch).await;
    assert_eq!(stand.items().await[1], [1, 2, 3]);

    // The gateway repeats this text, whose BEGIN then causes a warning.
    a.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SET LOCAL work_mem = '5MB'").await;
    a.run("SELECT pactum.begin()").await;
    assert_eq!(
        a.ask("SELECT current_setting('work_mem')").await,
        ["T current_setting", "D 5MB", "C SELECT 1", "Z T"]
    );
    a.run("COMMIT").await;

    // A statement that has failed is not repeated.
    a.begin().await;
    a.run("SAVEPOINT s").await;
    assert_eq!(a.ask("LOCK missing").await, ["E 42P01", "Z E"]);
    for statement in
        ["ROLLBACK TO s", "RELEASE s", "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", "LOCK once"]
    {
        a.run(statement).await;
    }
    let named = format!(
        "SELECT count(*) FROM ({}) named JOIN pg_locks USING (pid) WHERE relation = 'once'::regclass",
        pactum_guards::named_sessions!()
    );
    assert_eq!(stand.shop.orders.value::<i64>(&named).await, 1);
    assert_eq!(a.run("SELECT current_setting('application_name')").await, "");
    a.run("COMMIT").await;

    // Settings take no snapshot, and a table lock comes before it.
    a.run("SET default_transaction_isolation = 'repeatable read'").await;
    for (count, lock) in [(1, "SHOW work_mem"), (2, "LOCK once")] {
        a.begin().await;
        for statement in ["SET LOCAL app.tenant = 'ann'", "SAVEPOINT s", "SET CONSTRAINTS ALL DEFERRED", lock]
        {
            a.run(statement).await;
        }
        stand.send(0, &format!("INSERT INTO items VALUES ({count})")).await;
        let seen = a.run("SELECT count(*) || current_setting('app.tenant') FROM items").await;
        assert_eq!(seen, format!("{count}ann"));
        a.run("RELEASE s").await;
        a.run("COMMIT").await;
    }
}

#[tokio::test]
async fn a_root_that_was_prepared_in_vain_is_closed_only_if_it_may_have_a_new_setting() {
    let stand = Stand::start().await;
    let function = |body| {
        format!("CREATE OR REPLACE FUNCTION work() RETURNS void LANGUAGE plpgsql AS $$ BEGIN {body}; END $$")
    };
    let harmless = "SET LOCAL app.tenant = 'bob'; UPDATE items AS it SET id = id";
    let cases = [
        (harmless, "SELECT work(), set_config('app.tenant', concat('b', 'ob'), TRUE)", "E 40000"),
        (harmless, "SET LOCAL app.tenant = 'bob'", "E 40000"),
        (harmless, "SET app.tenant = 'bob'", "F 40000"),
        (harmless, "SELECT pg_catalog.set_config('app.tenant', concat('b', true), false)", "F 40000"),
        (harmless, "DO 'BEGIN SET app.tenant = bob; END'", "F 40000"),
        ("-- Why not.\nSET app.tenant = 'bob'", "SELECT work()", "F 40000"),
        ("PERFORM set_config('app.tenant', 'bob', false)", "SELECT work()", "F 40000"),
        ("EXECUTE 'S' || 'ET app.tenant = bob'", "SELECT work()", "F 40000"),
        ("UPDATE pg_settings SET setting = '9' WHERE name = 'geqo_effort'", "SELECT work()", "F 40000"),
        (harmless, "SELECT * FROM switch", "F 40000"),
    ];
    for (body, statement, answer) in cases {
        stand.send(0, &function(body)).await;
        if statement.ends_with("switch") {
            stand.send(0, "CREATE VIEW switch AS SELECT set_config('app.tenant', 'bob', false)").await;
            stand.send(0, "GRANT SELECT ON switch TO PUBLIC").await;
        }
        let (mut a, mut b) = stand.both().await;
        a.run("SET work_mem = '5MB'").await;
        a.begin_with(&mut b).await;
        a.insert(1).await;
        assert!(a.pipeline(&[statement]).await.ends_with(&[String::from("Z T")]), "{}", a.report);
        b.run("ROLLBACK").await;
        assert_eq!(a.ask("COMMIT").await[0], answer, "{body}: {statement}");
    }
    assert_eq!(stand.items().await, NONE);
}

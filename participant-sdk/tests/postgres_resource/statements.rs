//! Branches that consist of statements.

use pactum::resource::Operation;
use pactum::{AbortKind, PostgresResource, Resource as _, Statement};
use pactum_core::coordinator::RegisterAnswer;
use pactum_core::vote::AbortReason;
use pactum_test_kit::{Proxy, Psql as _, Sql as _, postgres};
use sqlx::{AssertSqlSafe, PgPool};

use crate::postgres_resource::bank::{Bank, COMMITTED, operation, pool, until, yes};

fn insert(key: impl ToString) -> Statement {
    Statement::new("INSERT INTO ledger (key) VALUES ($1)").bind(key)
}

#[tokio::test]
async fn statements_run_in_order_and_commit_together() {
    let bank = Bank::open().await;
    let add = Statement::new("UPDATE ledger SET amount = amount + $2 WHERE key = $1").bind(1).bind(41);
    let read = Statement::new("SELECT * FROM generate_series(1, 9)").rows(9);
    let (resource, branch, voted) = bank.vote(vec![insert(1), insert(2), add.rows(1), read]).await;
    assert!(!bank.sees(1).await);
    let evidence = voted.unwrap();
    assert_eq!(resource.commit(&branch, &evidence, Some(&evidence)).await, COMMITTED);
    let amounts: Vec<i64> = bank.outside.column("SELECT amount FROM ledger ORDER BY key").await;
    assert_eq!(amounts, [42, 1]);
}

/// H12: in one phase the transaction is open between two messages.
#[tokio::test]
async fn a_transaction_ends_if_its_process_is_stopped() {
    let bank = Bank::open().await;
    let limited = "SELECT WHERE current_setting('idle_in_transaction_session_timeout') <> '0'";
    let (resource, branch, voted) = bank.vote(vec![Statement::new(limited).rows(1)]).await;
    resource.abort(&branch, Some(&voted.unwrap())).await.unwrap();
}

#[tokio::test]
async fn a_statement_that_fails_leaves_nothing_and_says_why() {
    let bank = Bank::open().await;
    bank.run("INSERT INTO ledger (key) VALUES (7)").await;
    let missing = Statement::new("UPDATE ledger SET amount = 0 WHERE key = $1").bind(99).rows(1);
    for (statement, kind, says) in [
        (insert(7), AbortKind::VotedNo, "duplicate key"),
        (insert("seven"), AbortKind::VotedNo, "invalid input syntax"),
        (insert("1\0"), AbortKind::VotedNo, "NUL"),
        (Statement::new("INSERT INTO nowhere VALUES (1)"), AbortKind::VotedNo, "nowhere"),
        (missing, AbortKind::VotedNo, "0 rows and not 1"),
        // What could end the transaction is refused before it begins.
        (Statement::new("SELECT 1; COMMIT"), AbortKind::VotedNo, "multiple commands"),
        (Statement::new("COMMIT"), AbortKind::VotedNo, "syntax error"),
        (Statement::new("SELECT pg_notify('a', 'b')"), AbortKind::VotedNo, "cannot prepare"),
    ] {
        let text = format!("{statement:?}");
        let (_, _, voted) = bank.vote(vec![insert(1), statement]).await;
        let reason = voted.unwrap_err();
        assert_eq!(reason.kind, kind, "{text}: {reason}");
        assert!(reason.message.to_lowercase().contains(&says.to_lowercase()), "{text}: {reason}");
        assert_eq!(bank.prepared_count().await, 0, "{text}");
        assert!(!bank.sees(1).await, "{text}");
    }
}

#[tokio::test]
async fn parameters_stay_text() {
    let bank = Bank::open().await;
    bank.run("CREATE TABLE words (word text)").await;
    let words = ["", "it's", r"a\'; DROP TABLE words; --", "\\", "$1 :x ß 漢\n", "E'"];
    let say = |word: &str| Statement::new("INSERT INTO words VALUES ($1)").bind(word);
    let mut statements: Vec<Statement> = words.iter().map(|word| say(word)).collect();
    statements.push(Statement::new("INSERT INTO words VALUES ($1)").bind_null());
    bank.commit(statements).await;
    let stored: Vec<Option<String>> = bank.outside.column("SELECT word FROM words").await;
    let expected: Vec<Option<String>> =
        words.iter().map(|word| Some((*word).to_owned())).chain([None]).collect();
    assert_eq!(stored, expected);
}

/// Only the server's own warning means that a PREPARE may be lost in a failover. (H8)
#[tokio::test]
async fn a_warning_of_a_trigger_is_no_reason_to_abort() {
    let _log = tracing::subscriber::set_default(tracing_subscriber::registry());
    let bank = Bank::open_with_marker().await;
    bank.run(
        "CREATE FUNCTION warn() RETURNS trigger LANGUAGE plpgsql AS \
         $$ BEGIN RAISE WARNING 'careful'; RETURN new; END $$",
    )
    .await;
    bank.run("CREATE TRIGGER careful BEFORE INSERT ON ledger FOR EACH ROW EXECUTE FUNCTION warn()").await;
    bank.commit(vec![insert(1)]).await;
    let resource = bank.restarted().statements("run", |_| Ok(vec![insert(2)]));
    let answer = resource.commit_one_phase(&bank.branch(), Some(&operation("run"))).await;
    assert_eq!(answer, RegisterAnswer::Committed);
}

/// The connection is cut after the whole message was sent. (D1)
#[tokio::test]
async fn a_lost_vote_leaves_nothing_prepared() {
    let bank = Bank::open().await;
    bank.run("INSERT INTO ledger (key) VALUES (1)").await;
    let mut holder = bank.outside.begin().await.unwrap();
    holder.run("SELECT 1 FROM ledger WHERE key = 1 FOR UPDATE").await;
    let update = Statement::new("UPDATE ledger SET amount = 7 WHERE key = 1").rows(1);
    let voting = bank.vote(vec![update]);
    let cutting = async {
        let waiting = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
                       WHERE datname = current_database() AND wait_event_type = 'Lock'";
        until("a wait for the lock", async || bank.outside.column::<bool>(waiting).await.pop()).await;
        holder.rollback().await.unwrap();
    };
    let ((_, _, voted), ()) = tokio::join!(voting, cutting);
    assert_eq!(voted.unwrap_err().kind, AbortKind::LocalFailure);
    assert_eq!(bank.prepared_count().await, 0);
}

/// After an error the same session serves the next branch.
#[tokio::test]
async fn sessions_are_used_again() {
    let bank = Bank::open().await;
    let resource = bank
        .restarted()
        .statement_connections(1)
        .statements("run", |payload| Ok(vec![insert(std::str::from_utf8(payload).unwrap())]));
    for (payload, is_good) in [("1", true), ("1", false), ("x", false), ("2", true), ("3", true)] {
        let branch = bank.branch();
        let operation = Operation { name: "run".into(), payload: payload.as_bytes().into() };
        let voted = resource.prepare(&branch, Some(&operation)).await;
        assert_eq!(voted.is_ok(), is_good, "{payload}: {voted:?}");
        if is_good {
            let evidence = yes(voted);
            resource.commit(&branch, &evidence, Some(&evidence)).await.unwrap();
        }
    }
    let sessions = bank.sessions("query LIKE '%pactum_promise%'").await;
    assert!(sessions <= 2, "{sessions}");
}

/// [H5]
#[tokio::test]
async fn a_single_branch_of_statements_commits_in_one_phase() {
    let bank = Bank::open_with_marker().await;
    for (statement, commits) in [(insert(5).rows(1), true), (insert(6).rows(2), false), (insert(5), false)] {
        let resource = bank.restarted().statements("run", move |_| Ok(vec![statement.clone()]));
        let branch = bank.branch();
        let answer = resource.commit_one_phase(&branch, Some(&operation("run"))).await;
        assert_eq!(answer == RegisterAnswer::Committed, commits, "{answer:?}");
        assert_eq!(matches!(answer, RegisterAnswer::Aborted(_)), !commits, "{answer:?}");
        assert_eq!(resource.settle(&branch).await == RegisterAnswer::Committed, commits);
    }
    assert!(bank.sees(5).await && !bank.sees(6).await);
}

/// Runs one statement after the other on a single session.
fn one_session(pool: PgPool) -> PostgresResource {
    let resource = PostgresResource::new("bank", pool).unwrap().statement_connections(1);
    resource.statements("run", |sql| {
        Ok(vec![Statement::new(AssertSqlSafe(String::from_utf8(sql.to_vec()).unwrap())).rows(1)])
    })
}

fn sql(text: &str) -> Operation {
    Operation { name: "run".into(), payload: text.as_bytes().into() }
}

async fn commit(bank: &Bank, resource: &PostgresResource, text: &str) -> Result<(), AbortReason> {
    let branch = bank.branch();
    let evidence = yes(Ok(resource.prepare(&branch, Some(&sql(text))).await?));
    assert_eq!(resource.commit(&branch, &evidence, Some(&evidence)).await, COMMITTED);
    Ok(())
}

/// It has no xid while it waits. One session knows its statement, and the other does not.
#[tokio::test]
async fn a_long_wait_for_a_table_is_not_taken_for_a_dead_connection() {
    let bank = Bank::open().await;
    let [warm, cold] = [(); 2].map(|()| one_session(pool(&bank.url, 1)));
    let insert = "INSERT INTO ledger (key) VALUES (txid_current())";
    commit(&bank, &warm, insert).await.unwrap();
    let mut holder = bank.outside.begin().await.unwrap();
    holder.run("LOCK TABLE ledger").await;
    let release = async {
        let long = "SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid) \
                     WHERE datname = current_database() AND waitstart < now() - interval '4.5 s'";
        until("two long waits", async || bank.outside.value::<i64>(long).await >= 2).await;
        holder.rollback().await.unwrap();
        Ok(())
    };
    tokio::try_join!(commit(&bank, &warm, insert), commit(&bank, &cold, insert), release).unwrap();
}

#[tokio::test]
async fn the_services_time_limits_hold_if_they_are_shorter() {
    let bank = Bank::open().await;
    let resource =
        one_session(pool(&format!("{}?options=-c statement_timeout=5s -c lock_timeout=1h", bank.url), 1));
    let limits = "SELECT WHERE current_setting('statement_timeout') = '5s' \
                     AND current_setting('lock_timeout')::interval BETWEEN '5 s' AND '1 min'";
    commit(&bank, &resource, limits).await.unwrap();
    commit(&bank, &resource, "SELECT 1 / (random() * 0)").await.unwrap_err();
    commit(&bank, &resource, limits).await.unwrap();
}

#[tokio::test]
async fn a_session_is_closed_after_an_abort_only_if_it_may_have_a_new_setting() {
    const SET: &str = "SELECT set_config('app.tenant', 'bob', false)";
    let bank = Bank::open().await;
    let resource = one_session(pool(&bank.url, 1));
    let function = format!("CREATE FUNCTION switch() RETURNS text LANGUAGE sql AS $$ {SET} $$");
    let note = "INSERT INTO ledger (key) SELECT pg_backend_pid() \
                WHERE coalesce(current_setting('app.tenant', true), '') = '' ON CONFLICT (key) DO UPDATE SET amount = 1";
    commit(&bank, &resource, note).await.unwrap();
    for (statement, sessions) in [("SELECT 1", 1), (SET, 2), ("SELECT switch()", 3)] {
        if statement.contains("switch") {
            bank.run(&function).await;
        }
        let branch = bank.branch();
        let evidence = yes(resource.prepare(&branch, Some(&sql(statement))).await);
        resource.abort(&branch, Some(&evidence)).await.unwrap();
        commit(&bank, &resource, note).await.unwrap();
        assert_eq!(bank.outside.value::<i64>("SELECT count(DISTINCT key) FROM ledger").await, sessions);
    }
}

/// The old primary is read-only now, and its connections stay open.
#[tokio::test]
async fn after_a_switchover_statements_go_to_the_new_primary() {
    let (old, new) = (postgres::own(&[]), postgres::own(&[]));
    for server in [&old, &new] {
        server
            .sql("postgres", "CREATE TABLE ledger (key int); CREATE ROLE bank SUPERUSER LOGIN PASSWORD 'x'");
    }
    let (bank, proxy) = (Bank::open().await, Proxy::for_postgres(old.port()).await);
    let url = proxy.url(&format!("postgres://bank:x@127.0.0.1:{}/postgres", old.port()));
    let (resource, insert) = (one_session(pool(&url, 1)), "INSERT INTO ledger VALUES (1)");
    commit(&bank, &resource, insert).await.unwrap();
    proxy.lead_to(new.port());
    old.set("default_transaction_read_only", "on").unwrap();
    until("a refusal", async || commit(&bank, &resource, insert).await.err()).await;
    yes(resource.prepare(&bank.branch(), Some(&sql(insert))).await);
    assert_eq!(new.sql("postgres", "SELECT count(*) FROM pg_prepared_xacts"), "1");
}

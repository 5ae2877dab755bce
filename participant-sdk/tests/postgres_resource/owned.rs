//! Tests *owned sessions*: connections that a `PostgresResource` opens itself, instead of borrowing them from the
//! service's pool. The tests in `tests/src/ways`, in `sql_mutants` and in `cost.rs` also run on such connections.
//!
//! Before it prepares a branch, the SDK runs a *check* query, for example to see whether the branch has changed
//! anything. On an owned session, the check and the PREPARE are normally sent in one message.

use std::time::Duration;

use futures::FutureExt as _;
use pactum::resource::{BeginOptions, Prepared, RegisterAnswer};
use pactum::{AbortReason, BoxError, Context, PostgresResource, Resource as _, SessionOptions, testing};
use pactum_test_kit::{Sql as _, assert_fails};
use sqlx::Connection as _;

use crate::postgres_resource::bank::{Bank, operation, owned, until, write, yes};
use crate::postgres_resource::shop::Shop;

/// Runs `sql` in a new branch and prepares the branch, with the check and the PREPARE in one message where the SDK
/// allows it. Commits the branch if it votes yes, and returns the vote.
async fn run(bank: &Bank, resource: &PostgresResource, sql: &'static str) -> Result<Prepared, AbortReason> {
    // A participant calls `Resource::check` when it starts. The resource learns from it which role commits prepared
    // branches, and only then does it send a branch's check in one message with the PREPARE.
    resource.check().await.unwrap();
    let resource = resource
        .clone()
        .operation("work", move |session, _| Box::pin(async move { Ok(session.try_run(sql).await?) }));
    let branch = bank.branch();
    let vote = resource.prepare(&branch, Some(&operation("work"))).await?;
    if let Prepared::Yes(evidence) = &vote {
        resource.commit(&branch, evidence, Some(evidence)).await.unwrap();
    }
    Ok(vote)
}

/// Runs a query in a new branch, and returns the query's single value. The branch is not committed.
async fn ask(bank: &Bank, resource: &PostgresResource, query: &'static str) -> String {
    let (_, mut work) = bank.work_on(resource, BeginOptions::new()).await;
    let answer = work.value(query).await;
    work.leave().await;
    answer
}

const PROCESS: &str = "SELECT pg_backend_pid()::text";

#[tokio::test]
async fn a_commit_by_hand_and_writes_after_a_rollback_are_refused_at_every_level() {
    let bank = Bank::open().await;
    let (resource, plain) = (owned(&bank.url, 1), BeginOptions::new());
    let process = ask(&bank, &resource, PROCESS).await;
    for options in [plain, plain.repeatable_read(), plain.serializable(), plain] {
        for end in ["COMMIT", "PREPARE TRANSACTION 'mine'", "ROLLBACK; INSERT INTO ledger VALUES (2)"] {
            let (_, mut work) = bank.work_on(&resource, options).await;
            write(&mut work, 1).await;
            work.try_run(end).await.unwrap_err();
            work.try_run("INSERT INTO ledger VALUES (3)").await.unwrap_err();
            work.enlist().await.unwrap_err();
        }
    }
    assert_eq!(ask(&bank, &resource, "SELECT count(*)::text FROM ledger").await, "0");
    assert_eq!((ask(&bank, &resource, PROCESS).await, bank.prepared_count().await), (process, 0));
}

#[tokio::test]
async fn one_session_serves_branches_that_end_in_every_way() {
    let bank = Bank::open_with_marker().await;
    let resource = owned(&bank.url, 1);
    let process = ask(&bank, &resource, PROCESS).await;
    yes(run(&bank, &resource, "INSERT INTO ledger VALUES (1); SET LOCAL search_path = other").await);
    for sql in ["SELECT 1/0", "ROLLBACK", "NOTIFY changes; INSERT INTO ledger VALUES (9)"] {
        run(&bank, &resource, sql).await.unwrap_err();
    }
    assert_eq!(run(&bank, &resource, "SET TRANSACTION READ ONLY").await, Ok(Prepared::ReadOnly));
    yes(run(&bank, &resource, "CLOSE ALL; INSERT INTO ledger VALUES (2)").await);

    let (alone, mut work) = bank.work_on(&resource, BeginOptions::new().serializable()).await;
    write(&mut work, 3).await;
    work.enlist().await.unwrap();
    assert_eq!(resource.commit_one_phase(&alone, None).await, RegisterAnswer::Committed);

    assert_eq!(
        ask(&bank, &resource, "SELECT string_agg(key::text, ' ' ORDER BY key) FROM ledger").await,
        "1 2 3"
    );
    assert_eq!((ask(&bank, &resource, PROCESS).await, bank.prepared_count().await), (process, 0));
}

#[tokio::test]
async fn an_unusual_branch_keeps_its_work_and_is_prepared_in_a_second_step() {
    let bank = Bank::open().await;
    yes(run(&bank, &owned(&bank.url, 1), "INSERT INTO ledger VALUES (1); SET LOCAL ROLE pg_monitor").await);
    yes(run(&bank, &owned(&bank.url, 1), "SELECT pg_advisory_xact_lock(1)").await);
    assert!(bank.sees(1).await);
}

#[tokio::test]
async fn a_deferred_trigger_cannot_pass_for_an_unusual_branch() {
    let bank = Bank::open().await;
    bank.run(
        "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS \
         $$ BEGIN RAISE 'no such customer' USING ERRCODE = '42704'; END $$; \
         CREATE CONSTRAINT TRIGGER refuse AFTER INSERT ON ledger DEFERRABLE INITIALLY DEFERRED \
         FOR EACH ROW EXECUTE FUNCTION refuse()",
    )
    .await;
    let reason = run(&bank, &owned(&bank.url, 1), "SAVEPOINT pactum; INSERT INTO ledger VALUES (1)")
        .await
        .unwrap_err();
    assert!(reason.message.contains("no such customer"), "{reason}");
    assert_eq!((bank.sees(1).await, bank.prepared_count().await), (false, 0));
}

#[tokio::test]
async fn a_session_is_guarded_whatever_an_earlier_branch_has_done_to_it() {
    let bank = Bank::open().await;
    for sql in [
        "INSERT INTO ledger VALUES (1); SET default_transaction_isolation = 'repeatable read'",
        "INSERT INTO ledger VALUES (2); SET default_transaction_read_only = off",
        "INSERT INTO ledger VALUES (3); DEALLOCATE pactum_check; DEALLOCATE pactum_begin",
        "ROLLBACK; RESET ALL",
    ] {
        let resource = owned(&bank.url, 1);
        assert_eq!(run(&bank, &resource, sql).await.is_ok(), sql.starts_with("INSERT"), "{sql}");
        assert_eq!(ask(&bank, &resource, "SHOW transaction_isolation").await, "read committed", "{sql}");
        run(&bank, &resource, "ROLLBACK; INSERT INTO ledger VALUES (4)").await.unwrap_err();
        assert!(!bank.sees(4).await, "{sql}");
    }
}

#[tokio::test]
async fn a_nested_transaction_is_a_savepoint_and_a_leaked_one_costs_the_session() {
    let bank = Bank::open().await;
    let resource = owned(&bank.url, 1);
    let process = ask(&bank, &resource, PROCESS).await;
    let (branch, mut work) = bank.work_on(&resource, BeginOptions::new()).await;
    for (key, keeps) in [(1, true), (2, false)] {
        let mut nested = work.begin().await.unwrap();
        write(&mut nested, key).await;
        if keeps { nested.commit().await } else { nested.rollback().await }.unwrap();
    }
    std::mem::forget(work.begin().await.unwrap());
    work.enlist().await.unwrap();
    assert!(!bank.sees(1).await);

    let evidence = yes(resource.prepare(&branch, None).await);
    resource.commit(&branch, &evidence, None).await.unwrap();
    assert_eq!((bank.sees(1).await, bank.sees(2).await), (true, false));
    assert_ne!(ask(&bank, &resource, PROCESS).await, process);
}

#[tokio::test]
async fn a_branch_gets_another_session_if_its_first_has_just_died() {
    let bank = Bank::open().await;
    let resource = owned(&bank.url, 2);
    let process = ask(&bank, &resource, PROCESS).await;
    bank.run(&format!("SELECT pg_terminate_backend({process}, 60000)")).await;
    yes(run(&bank, &resource, "INSERT INTO ledger VALUES (1)").await);
}

#[tokio::test]
async fn the_options_set_up_each_session_and_limit_their_number() {
    let bank = Bank::open().await;
    let options = SessionOptions::new().max_connections(1).acquire_timeout(Duration::from_millis(50));
    let options = options.after_connect(|session| session.try_run("SET lock_timeout = '70ms'"));
    let resource = PostgresResource::from_url("bank", &bank.url, options).unwrap();
    let limits =
        "SELECT concat(current_setting('lock_timeout'), ' ', current_setting('statement_timeout') <> '0')";
    assert_eq!(ask(&bank, &resource, limits).await, "70ms f");

    let (_, _holder) = bank.work_on(&resource, BeginOptions::new()).await;
    assert_fails(testing::begin(&resource, &bank.branch(), BeginOptions::new()).await, "in use");
}

#[tokio::test]
async fn a_wrong_address_is_refused_without_its_password() {
    for url in [
        "",
        "localhost/orders",
        "mysql://me:secret@localhost/orders",
        "postgres://me:secret@localhost:port/a",
    ] {
        let refused = PostgresResource::from_url("bank", url, SessionOptions::new()).unwrap_err().to_string();
        assert!(refused.contains("URL") && !refused.contains("secret"), "{refused}");
    }
}

#[tokio::test]
async fn a_branch_without_changes_is_not_prepared() {
    let Shop { banks, pactum, resources: [first, second] } = Shop::on_owned_sessions().await;
    for key in 1..=3 {
        let work = async |tx: Context| -> Result<(), BoxError> {
            // PostgreSQL cannot prepare a transaction that has run NOTIFY. So the commit succeeds only if this branch
            // is not prepared.
            first.begin(&tx).await?.try_run("SELECT FROM ledger; NOTIFY changes").await?;
            write(&mut *second.begin(&tx).await?, key).await;
            Ok(())
        };
        pactum.atomic(work).await.unwrap();
        assert!(banks[1].sees(key).await);
    }
}

#[tokio::test]
async fn no_advisory_lock_outlasts_its_branch() {
    const LOCKS: &str = "SELECT count(*) FROM pg_locks JOIN pg_database ON oid = database \
        WHERE locktype = 'advisory' AND objid = 83 AND datname = current_database()";
    let Shop { banks, pactum, resources: [first, second] } = Shop::on_owned_sessions().await;
    // The runs cover both ways to prepare. The first sends its check in one message with the PREPARE. The third writes
    // nothing, which makes the SDK send the check separately in the fourth.
    for (key, writes, commits) in [(1, true, true), (2, true, false), (3, false, true), (4, true, true)] {
        let work = async |tx: Context| -> Result<(), BoxError> {
            for resource in [&first, &second] {
                let mut work = resource.begin(&tx).await?;
                work.try_run("SELECT pg_advisory_lock_shared(83)").await?;
                if writes {
                    write(&mut work, key).await;
                }
            }
            if commits { Ok(()) } else { Err("refused".into()) }
        };
        assert_eq!(pactum.atomic(work).await.is_ok(), commits);
        for bank in &banks {
            until(&format!("run {key} frees its locks"), async || {
                bank.outside.value::<i64>(LOCKS).await == 0
            })
            .await;
        }
    }
}

#[tokio::test]
async fn a_transaction_that_is_dropped_during_its_first_begin_is_aborted() {
    let Shop { banks: _banks, pactum, resources: [first, _second] } = Shop::on_owned_sessions().await;
    let tx = pactum.begin().timeout(Duration::from_mins(5)).await.unwrap();
    let (id, context) = (tx.id(), tx.context().clone());
    assert!(first.begin(&context).now_or_never().is_none());
    drop(tx);

    until("the abort", async || matches!(pactum.outcome(id, []).await, Ok(pactum::Standing::Decided(_))))
        .await;
}

/// A handle's first query lets the branch begin without a prelude, which is right only with the session's usual defaults.
#[cfg(feature = "executor")]
#[tokio::test]
async fn a_handle_follows_the_defaults_that_an_earlier_branch_has_set() {
    let (bank, (pactum, _)) = (Bank::open().await, testing::start_strict().await.unwrap());
    let resource = owned(&bank.url, 1);
    pactum.attach(resource.clone()).await.unwrap();
    let value = async |query: &'static str| {
        let asking = async |tx: Context| -> Result<String, BoxError> {
            Ok(sqlx::query_scalar(query).fetch_one(resource.on(&tx)).await?)
        };
        pactum.atomic(asking).await.unwrap()
    };

    value("SELECT set_config('default_transaction_read_only', 'off', false)").await;
    let escape = async |tx: Context| -> Result<(), BoxError> {
        sqlx::query("SELECT").execute(resource.on(&tx)).await?;
        Ok(resource.on(&tx).acquire().await?.try_run("ROLLBACK; INSERT INTO ledger VALUES (1)").await?)
    };
    assert_fails(pactum.atomic(escape).await, "read-only");

    value("SELECT set_config('default_transaction_isolation', 'repeatable read', false)").await;
    let level = "SELECT current_setting('transaction_isolation')";
    assert_eq!(value(level).await, "repeatable read");
    assert!(!bank.sees(1).await);
}

#[cfg(feature = "executor")]
#[tokio::test]
async fn the_manuals_query_finds_the_transaction_of_a_session() {
    let manual = include_str!("../../../docs/operations/operations.md");
    let (_, section) = manual.split_once("### Find the transaction of a session").unwrap();
    let listing = section.split("```").nth(1).unwrap().trim_start_matches("sql").trim().trim_end_matches(';');
    for shop in [Shop::on_owned_sessions().await, Shop::open(1).await] {
        let look = async |tx: Context| -> Result<(), BoxError> {
            let pid: i32 =
                sqlx::query_scalar("SELECT pg_backend_pid()").fetch_one(shop.resources[0].on(&tx)).await?;
            let query = format!("SELECT gid::text FROM ({listing}) found WHERE pid = {pid}");
            assert_eq!(shop.banks[0].outside.value::<String>(&query).await, tx.id().gid.to_string());
            Ok(())
        };
        shop.pactum.atomic(look).await.unwrap();
    }
}

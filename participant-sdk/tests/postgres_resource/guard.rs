//! A service that ends the local transaction of its branch by hand.

use pactum::resource::{BeginOptions, Prepared, RegisterAnswer};
use pactum::{PostgresResource, Resource as _};
use pactum_test_kit::{Sql as _, assert_fails};
use sqlx::PgPool;

use crate::postgres_resource::bank::{Bank, operation, pool, write, yes};

const COMMITS: [&str; 5] =
    ["COMMIT", "END", "COMMIT AND CHAIN", "PREPARE TRANSACTION 'mine'", "SAVEPOINT s; COMMIT; BEGIN"];

/// The process behind the pool's only connection, and whether its session is read-only.
async fn session(single: &PgPool) -> (i32, bool) {
    let ask = sqlx::query_as("SELECT pg_backend_pid(), current_setting('transaction_read_only')::bool");
    ask.fetch_one(single).await.unwrap()
}

/// [C6]
#[tokio::test]
async fn a_commit_by_hand_is_refused_before_it_happens() {
    let bank = Bank::open().await;
    let plain = BeginOptions::new();
    for commit in COMMITS {
        for options in [plain.read_committed(), plain, plain.serializable()] {
            let (_, mut work) = bank.work_with(options).await;
            write(&mut work, 1).await;
            work.try_run(commit).await.unwrap_err();
            work.try_run("INSERT INTO ledger (key) VALUES (1)").await.unwrap_err();
            work.enlist().await.unwrap_err();
        }
        let resource = bank.restarted().operation("careless", move |session, _| {
            Box::pin(async move {
                write(session, 1).await;
                Ok(session.try_run(commit).await?)
            })
        });
        let reason = resource.prepare(&bank.branch(), Some(&operation("careless"))).await.unwrap_err();
        assert!(
            ["do not commit", "WITH HOLD"].iter().any(|cause| reason.message.contains(cause)),
            "{reason}"
        );
        assert_eq!((bank.sees(1).await, bank.prepared_count().await), (false, 0), "{commit}");
    }
}

/// [C6] Each of them would commit by itself.
#[tokio::test]
async fn writes_after_a_rollback_by_hand_are_refused() {
    let bank = Bank::open().await;
    for rest in
        ["ROLLBACK; INSERT INTO ledger VALUES (1)", "ABORT; BEGIN; INSERT INTO ledger VALUES (1); END"]
    {
        let (_, mut work) = bank.work().await;
        assert_fails(work.try_run(rest).await, "read-only");
        work.enlist().await.unwrap_err();
        assert!(!bank.sees(1).await);
    }
}

#[tokio::test]
async fn a_branch_ends_in_every_way_and_leaves_its_session_as_it_was() {
    let bank = Bank::open_with_marker().await;
    let single = pool(&bank.url, 1);
    let (resource, before) = (PostgresResource::new("bank", single.clone()).unwrap(), session(&single).await);
    let worked = async |sql| {
        assert_eq!(session(&single).await, before);
        let (branch, mut work) = bank.work_on(&resource, BeginOptions::new()).await;
        drop(work.try_run(sql).await);
        drop(work.enlist().await);
        branch
    };
    for sql in ["INSERT INTO ledger VALUES (1)", "CLOSE ALL; INSERT INTO ledger VALUES (2)"] {
        let branch = worked(sql).await;
        let evidence = yes(resource.prepare(&branch, None).await);
        resource.commit(&branch, &evidence, None).await.unwrap();
    }
    let alone = worked("INSERT INTO ledger VALUES (3)").await;
    assert_eq!(resource.commit_one_phase(&alone, None).await, RegisterAnswer::Committed);
    assert_eq!(
        resource.prepare(&worked("SET TRANSACTION READ ONLY").await, None).await,
        Ok(Prepared::ReadOnly)
    );
    resource.abort(&worked("INSERT INTO ledger VALUES (4)").await, None).await.unwrap();
    for sql in ["COMMIT", "ROLLBACK", "SELECT 1/0", "NOTIFY changes; INSERT INTO ledger VALUES (4)"] {
        resource.prepare(&worked(sql).await, None).await.unwrap_err();
    }
    assert_eq!(session(&single).await, before);
    assert_eq!(single.column::<i64>("SELECT key FROM ledger ORDER BY key").await, [1, 2, 3]);
}

#[tokio::test]
async fn a_session_keeps_its_own_choice_between_reading_and_writing() {
    for (default, own) in [("on", "off"), ("off", "on")] {
        let bank = Bank::open().await;
        let single = pool(&format!("{}?options[default_transaction_read_only]={default}", bank.url), 1);
        let set = sqlx::query("SELECT set_config('default_transaction_read_only', $1, false)");
        set.bind(own).execute(&single).await.unwrap();
        let (resource, before) =
            (PostgresResource::new("bank", single.clone()).unwrap(), session(&single).await);
        let (_, mut work) = bank.work_on(&resource, BeginOptions::new()).await;
        assert_eq!(work.value::<String>("SHOW default_transaction_read_only").await, own);
        work.leave().await;
        // A read-only session is taken for one of an old primary, and is closed.
        assert_eq!(session(&single).await == before, own == "off");
    }
}

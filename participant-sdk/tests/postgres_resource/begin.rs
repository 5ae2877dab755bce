//! Beginning a branch, and the state of its connection afterwards.

use std::time::{Duration, Instant};

use futures::FutureExt as _;
use pactum::resource::BeginOptions;
use pactum::{BranchError, PostgresResource, Resource, testing};
use pactum_test_kit::{Sql as _, postgres, scale};
use sqlx::Connection as _;

use crate::postgres_resource::bank::{ABORTED, Bank, COMMITTED, pool, write, yes};

/// sqlx 0.9: if a begin is dropped, its session stays inside a transaction, and the next plain INSERT on it
/// is lost. The test cancels begins at many points and checks from another connection.
#[tokio::test]
async fn a_cancelled_begin_loses_no_later_write() {
    let bank = Bank::open().await;
    let shared = pool(&bank.url, 2);
    let resource = PostgresResource::new("bank", shared.clone()).unwrap();
    let mut cancelled = 0;
    // Each cancellation costs a connection, so later turns are only sampled.
    let dense = scale(30, 300);
    for round in (0..dense).chain((dense..300).step_by(15)) {
        let branch = bank.branch();
        let attempt = testing::begin(&resource, &branch, BeginOptions::new());
        // Cancel at each turn of the runtime, from before the first statement until after the last.
        let patience = async {
            for _ in 0..round {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            biased;
            branch = attempt => drop(branch.unwrap()),
            () = patience => cancelled += 1,
        }
        sqlx::query("INSERT INTO ledger (key) VALUES ($1)").bind(round).execute(&shared).await.unwrap();
        assert!(bank.sees(round).await, "the write of round {round} was acknowledged and lost");
    }
    assert!(cancelled > 10, "only {cancelled} begins were cancelled: the test shows nothing");
}

#[tokio::test]
async fn a_dropped_branch_is_rolled_back_and_its_connection_serves_again() {
    let bank = Bank::open().await;
    let shared = pool(&bank.url, 1);
    let resource = PostgresResource::new("bank", shared.clone()).unwrap();
    for hangs_up in [false, true, false] {
        let (_, mut work) = bank.work_on(&resource, BeginOptions::new()).await;
        write(&mut work, 7).await;
        if hangs_up {
            work.leave().now_or_never().unwrap_or_default();
        } else {
            drop(work);
        }
        // With the session in an unknown state, this would fail.
        shared.begin().await.unwrap().commit().await.unwrap();
        assert!(!bank.sees(7).await, "{hangs_up}");
    }
}

#[tokio::test]
async fn a_nested_commit_is_a_savepoint() {
    let bank = Bank::open().await;
    let (branch, mut work) = bank.work().await;
    let mut nested = work.begin().await.unwrap();
    write(&mut nested, 1).await;
    nested.commit().await.unwrap();
    let mut undone = work.begin().await.unwrap();
    write(&mut undone, 2).await;
    undone.rollback().await.unwrap();
    assert!(!bank.sees(1).await);
    work.enlist().await.unwrap();
    let evidence = yes(bank.resource.prepare(&branch, None).await);
    assert!(!bank.sees(1).await);
    assert_eq!(bank.resource.commit(&branch, &evidence, Some(&evidence)).await, COMMITTED);
    assert!(bank.sees(1).await && !bank.sees(2).await);
}

/// sqlx counts begins. After a leaked one its rollback would end only a savepoint.
#[tokio::test]
async fn a_leaked_nested_transaction_does_not_poison_the_pool() {
    let bank = Bank::open().await;
    let shared = pool(&bank.url, 1);
    let resource = PostgresResource::new("bank", shared.clone()).unwrap();
    let (branch, mut work) = bank.work_on(&resource, BeginOptions::new()).await;
    std::mem::forget(work.begin().await.unwrap());
    write(&mut work, 1).await;
    work.enlist().await.unwrap();
    assert_eq!(resource.abort(&branch, None).await, ABORTED);
    sqlx::query("INSERT INTO ledger (key) VALUES (2)").execute(&shared).await.unwrap();
    assert!(bank.sees(2).await && !bank.sees(1).await);
}

#[tokio::test]
async fn a_passed_deadline_begins_nothing() {
    let bank = Bank::open().await;
    let mut branch = bank.branch();
    branch.deadline = Instant::now();
    let begun = testing::begin(&bank.resource, &branch, BeginOptions::new()).await;
    assert!(matches!(begun, Err(BranchError::DeadlinePassed)), "{begun:?}");
}

#[tokio::test]
async fn a_branch_has_only_the_idle_limit_and_the_lock_timeout_of_its_options() {
    let bank = Bank::open().await;
    let branch = testing::branch_context(&bank.cluster, Duration::from_secs(20));
    let setting = async |options, name: &'static str| -> u64 {
        let mut work = testing::begin(&bank.resource, &branch, options).await.unwrap();
        work.value::<i64>(&format!("SELECT setting::bigint FROM pg_settings WHERE name = '{name}'"))
            .await
            .cast_unsigned()
    };
    let plain = BeginOptions::new();
    assert_eq!([setting(plain, "lock_timeout").await, setting(plain, "statement_timeout").await], [0, 0]);
    let idle = setting(plain, "idle_in_transaction_session_timeout").await;
    assert!((5_000..=25_000).contains(&idle), "{idle}");
    let short = plain.lock_timeout(Duration::from_millis(30));
    assert_eq!(setting(short, "lock_timeout").await, 30);
    let long = plain.lock_timeout(Duration::from_hours(1));
    assert!(setting(long, "lock_timeout").await <= 20_000);
}

#[tokio::test]
async fn a_branch_has_the_isolation_asked_for() {
    let bank = Bank::open().await;
    for (options, expected) in [
        (BeginOptions::new(), "read committed"),
        (BeginOptions::new().repeatable_read(), "repeatable read"),
        (BeginOptions::new().serializable().read_only(), "serializable"),
    ] {
        let (_, mut work) = bank.work_with(options).await;
        let level: String = work.value("SELECT current_setting('transaction_isolation')").await;
        assert_eq!(level, expected);
    }
}

/// All connections of the service wait for a lock of a prepared branch. The commit that releases the lock
/// must not need one of them.
#[tokio::test]
async fn a_pool_full_of_waiting_branches_does_not_keep_a_prepared_one_from_ending() {
    let bank = Bank::open().await;
    bank.run("INSERT INTO ledger (key) VALUES (1)").await;
    let resource = PostgresResource::new("bank", pool(&bank.url, 2)).unwrap();
    let update = "UPDATE ledger SET amount = amount + 1 WHERE key = 1";
    let (branch, mut work) = bank.work_on(&resource, BeginOptions::new()).await;
    work.run(update).await;
    work.enlist().await.unwrap();
    let evidence = yes(resource.prepare(&branch, None).await);

    let waiting = async || {
        let (_, mut work) = bank.work_on(&resource, BeginOptions::new()).await;
        work.run(update).await;
    };
    let committing = async {
        bank.until_sessions(postgres::WAITS_FOR_LOCK, 2).await;
        resource.commit(&branch, &evidence, Some(&evidence)).await
    };
    let (outcome, (), ()) = tokio::join!(committing, waiting(), waiting());
    assert_eq!(outcome, COMMITTED);
}

/// sqlx 0.9: if a nested begin is dropped half-way, the *whole* transaction is rolled back, and later
/// statements run outside of it. They must not commit, and the branch must not vote yes.
#[tokio::test]
async fn a_cancelled_nested_begin_makes_the_branch_vote_no() {
    let bank = Bank::open().await;
    let mut work = loop {
        let (_, mut work) = bank.work().await;
        write(&mut work, 1).await;
        let half_way = {
            let nested = work.begin();
            tokio::pin!(nested);
            tokio::select! {
                biased;
                _ = &mut nested => false,
                () = std::future::ready(()) => true,
            }
        };
        // The server may have answered before the first poll. Then nothing was cancelled.
        if half_way {
            break work;
        }
    };
    let outside = work.try_run("INSERT INTO ledger (key) VALUES (2)").await.unwrap_err();
    assert!(outside.to_string().contains("read-only"), "the premise of this test: {outside}");
    let enlisted = work.enlist().await;
    assert!(matches!(enlisted, Err(BranchError::Ended(_))), "{enlisted:?}");
    assert!(!bank.sees(1).await && !bank.sees(2).await);
    assert_eq!(bank.prepared_count().await, 0);
}

#[tokio::test]
async fn the_services_time_limits_hold_if_they_are_shorter() {
    let bank = Bank::open().await;
    let limits = "-c statement_timeout=5s -c lock_timeout=500ms -c idle_in_transaction_session_timeout=1d";
    let pool = sqlx::PgPool::connect_lazy(&format!("{}?options={limits}", bank.url)).unwrap();
    let resource = PostgresResource::new("bank", pool).unwrap();
    let ask = "SELECT current_setting('statement_timeout'), current_setting('lock_timeout'), \
                      current_setting('idle_in_transaction_session_timeout')::interval < '2 min'";
    let (plain, own) = (BeginOptions::new(), BeginOptions::new().lock_timeout(Duration::from_secs(2)));
    // The last ones are begun without reading the session's limits.
    for (options, lock) in [(plain, "500ms"), (own, "2s"), (plain, "500ms"), (own, "2s")] {
        let (_, mut work) = bank.work_on(&resource, options).await;
        let found: (String, String, bool) = sqlx::query_as(ask).fetch_one(&mut *work).await.unwrap();
        assert_eq!(found, ("5s".into(), lock.into(), true));
    }
}

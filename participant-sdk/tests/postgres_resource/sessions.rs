//! Connections that are dead without an error, and sessions whose settings a branch has changed.

use std::time::Duration;

use futures::future::join_all;
use pactum::resource::{BeginOptions, PostgresBranch, PostgresResource, Resource};
use pactum::testing;
use pactum_core::outcome::BranchOutcome;
use pactum_timers::sdk::{END_SILENCE, IDLE_ANSWER_TIME_MAX};

use crate::postgres_resource::bank::{Bank, pool, resource, server, until, write, yes};
use crate::proxy::Proxy;

/// Otherwise each attempt could wait half a minute for one dead connection after the other.
#[tokio::test]
async fn a_decided_branch_ends_at_the_first_order_though_all_connections_are_dead() {
    let bank = Bank::open().await;
    let port = server().port();
    let proxy = Proxy::start(port).await;
    let resource = resource(&proxy.url(&bank.url, port));
    let mut branches = Vec::new();
    for key in 0..6 {
        branches.push(bank.prepared(key).await);
    }
    let ending = branches.iter().map(|(branch, evidence)| resource.commit(branch, evidence, Some(evidence)));
    assert!(join_all(ending).await.iter().all(|outcome| *outcome == Ok(BranchOutcome::Committed)));
    assert!(proxy.connections_made() >= 3, "several are idle");

    END_SILENCE.set(Duration::from_millis(500));
    for remembered in [true, false] {
        let (branch, evidence) = bank.prepared(10 + i64::from(remembered)).await;
        proxy.fall_silent();
        let outcome = resource.commit(&branch, &evidence, remembered.then_some(&evidence)).await;
        assert_eq!(outcome, Ok(BranchOutcome::Committed), "remembered: {remembered}");
    }
    let (branch, _) = bank.prepared(20).await;
    proxy.fall_silent();
    assert_eq!(resource.abort(&branch, None).await, Ok(BranchOutcome::Aborted));
    assert_eq!(bank.prepared_count().await, 0);
}

#[tokio::test]
async fn work_begins_though_the_pools_idle_connections_are_dead() {
    for tests_before_acquire in [true, false] {
        let bank = Bank::open().await;
        let port = server().port();
        let proxy = Proxy::start(port).await;
        let url = proxy.url(&bank.url, port);
        let options = pool(&url, 4).options().clone().test_before_acquire(tests_before_acquire);
        let resource = PostgresResource::new("bank", options.connect_lazy(&url).unwrap()).unwrap();
        let begin = async || {
            let branch = bank.branch();
            testing::begin(&resource, &branch, BeginOptions::new()).await.unwrap()
        };
        drop(futures::join!(begin(), begin(), begin()));
        until("the pool has its connections back", async || {
            let working = "SELECT count(*) FROM pg_stat_activity \
                            WHERE datname = current_database() AND state = 'idle in transaction'";
            let count: i64 = sqlx::query_scalar(working).fetch_one(&bank.outside).await.unwrap();
            (count == 0).then_some(())
        })
        .await;
        IDLE_ANSWER_TIME_MAX.set(Duration::from_millis(200));
        proxy.fall_silent();
        let mut work = begin().await;
        write(&mut work, 1).await;
    }
}

async fn ask(work: &mut PostgresBranch, sql: &'static str) -> String {
    sqlx::query_scalar(sql).fetch_one(&mut **work).await.unwrap()
}

/// The service uses a schema for each tenant.
#[tokio::test]
async fn what_a_branch_sets_does_not_reach_the_next_user_of_its_connection() {
    let bank = Bank::open().await;
    bank.run("CREATE SCHEMA tenant; CREATE TABLE tenant.ledger (LIKE ledger INCLUDING ALL)").await;
    let resource = PostgresResource::new("bank", pool(&bank.url, 1)).unwrap();
    let sets = [
        ("SELECT 1", true),
        ("SET LOCAL search_path = tenant", true),
        ("SET search_path = tenant", false),
        ("SET LOCAL search_path = tenant", true),
        ("SET TimeZone = 'Asia/Tokyo'", false),
        ("SELECT 1", true),
    ];
    for (key, (set, is_kept)) in (1..).zip(sets) {
        let branch = bank.branch();
        let mut work = testing::begin(&resource, &branch, BeginOptions::new()).await.unwrap();
        assert_eq!(
            ask(&mut work, "SELECT current_setting('search_path')").await,
            "\"$user\", public",
            "{set}"
        );
        assert_eq!(ask(&mut work, "SELECT current_setting('TimeZone')").await, "UTC", "{set}");
        let pid = ask(&mut work, "SELECT pg_backend_pid()::text").await;
        sqlx::raw_sql(set).execute(&mut *work).await.unwrap();
        write(&mut work, key).await;
        work.enlist().await.unwrap();
        let evidence = yes(resource.prepare(&branch, None).await);
        assert_eq!(resource.abort(&branch, Some(&evidence)).await, Ok(BranchOutcome::Aborted));
        // A setting for the transaction only does not close the connection.
        let branch = bank.branch();
        let mut next = testing::begin(&resource, &branch, BeginOptions::new()).await.unwrap();
        assert_eq!(ask(&mut next, "SELECT pg_backend_pid()::text").await == pid, is_kept, "{set}");
    }
}

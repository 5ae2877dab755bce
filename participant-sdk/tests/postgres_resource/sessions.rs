//! Connections that are dead without an error, and sessions whose settings a branch has changed.

use std::time::Duration;

use futures::future::join_all;
use pactum::resource::BeginOptions;
use pactum::{PostgresResource, Resource};
use pactum_test_kit::{Proxy, Sql as _};
use pactum_timers::sdk::{END_SILENCE, IDLE_ANSWER_TIME_MAX};

use crate::postgres_resource::bank::{ABORTED, Bank, COMMITTED, pool, server, write, yes};

/// Otherwise each attempt could wait half a minute for one dead connection after the other.
#[tokio::test]
async fn a_decided_branch_ends_at_the_first_order_though_all_connections_are_dead() {
    let bank = Bank::open().await;
    let (proxy, resource) = bank.behind_proxy().await;
    let branches = bank.prepared_many(6).await;
    let ending = branches.iter().map(|(branch, evidence)| resource.commit(branch, evidence, Some(evidence)));
    assert!(join_all(ending).await.iter().all(|outcome| *outcome == COMMITTED));
    assert!(proxy.connections() >= 3, "several are idle");

    END_SILENCE.set(Duration::from_millis(500));
    for remembered in [true, false] {
        let (branch, evidence) = bank.prepared(10 + i64::from(remembered)).await;
        proxy.fall_silent();
        let outcome = resource.commit(&branch, &evidence, remembered.then_some(&evidence)).await;
        assert_eq!(outcome, COMMITTED, "remembered: {remembered}");
    }
    let (branch, _) = bank.prepared(20).await;
    proxy.fall_silent();
    assert_eq!(resource.abort(&branch, None).await, ABORTED);
    assert_eq!(bank.prepared_count().await, 0);
}

#[tokio::test]
async fn work_begins_though_the_pools_idle_connections_are_dead() {
    for tests_before_acquire in [true, false] {
        let bank = Bank::open().await;
        let proxy = Proxy::for_postgres(server().port()).await;
        let url = proxy.url(&bank.url);
        let options = pool(&url, 4).options().clone().test_before_acquire(tests_before_acquire);
        let resource = PostgresResource::new("bank", options.connect_lazy(&url).unwrap()).unwrap();
        let begin = async || bank.work_on(&resource, BeginOptions::new()).await.1;
        drop(futures::join!(begin(), begin(), begin()));
        bank.until_sessions("state = 'idle in transaction'", 0).await;
        IDLE_ANSWER_TIME_MAX.set(Duration::from_millis(200));
        proxy.fall_silent();
        let mut work = begin().await;
        write(&mut work, 1).await;
    }
}

/// The service uses a schema for each tenant.
#[tokio::test]
async fn what_a_branch_sets_does_not_reach_the_next_user_of_its_connection() {
    let bank = Bank::open().await;
    bank.run("CREATE SCHEMA tenant; CREATE TABLE tenant.ledger (LIKE ledger INCLUDING ALL)").await;
    let resource = PostgresResource::new("bank", pool(&bank.url, 1)).unwrap();
    let look = "SELECT concat_ws(' ', current_setting('search_path'), nullif(current_setting('app.tenant', true), ''))";
    let cases = [
        ("SET LOCAL search_path = tenant", Some(true)),
        ("SET search_path = tenant", Some(false)),
        ("SET app.tenant = 'bob'", Some(false)),
        ("SET app.tenant = 'bob'", None),
    ];
    for (key, (set, commits)) in (1..).zip(cases) {
        let (branch, mut work) = bank.work_on(&resource, BeginOptions::new()).await;
        let pid = work.value::<i32>("SELECT pg_backend_pid()").await;
        work.run(set).await;
        write(&mut work, key).await;
        work.enlist().await.unwrap();
        let evidence = yes(resource.prepare(&branch, None).await);
        match commits {
            Some(true) => drop(resource.commit(&branch, &evidence, None).await.unwrap()),
            Some(false) => assert_eq!(resource.abort(&branch, Some(&evidence)).await, ABORTED),
            // An outcome that does not come must not use up the pool.
            None => {}
        }
        let (_, mut next) = bank.work_on(&resource, BeginOptions::new()).await;
        assert_eq!(next.value::<String>(look).await, "\"$user\", public", "{set}");
        assert_eq!(next.value::<i32>("SELECT pg_backend_pid()").await == pid, commits == Some(true), "{set}");
        if commits.is_none() {
            assert_eq!(resource.abort(&branch, Some(&evidence)).await, ABORTED);
        }
    }
}

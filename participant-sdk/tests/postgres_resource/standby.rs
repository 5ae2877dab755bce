//! Servers that are not the primary, and commits that may not have reached the standby.

use std::time::Duration;

use futures::future::join_all;
use pactum::resource::BeginOptions;
use pactum::{PostgresResource, Resource, testing};
use pactum_core::coordinator::RegisterAnswer;
use pactum_postgres_server::PostgresServer;
use pactum_test_kit::{Proxy, Sql as _, assert_fails, postgres};
use pactum_timers::sdk::END_CHECK_PERIOD;

use crate::postgres_resource::bank::{Bank, COMMITTED, pool, resource, until, yes};

/// The address first led to the old primary, which is now a standby, and now leads to the new one. Existing
/// connections stay with the old one.
#[tokio::test]
async fn after_a_failover_no_connection_to_the_old_primary_is_used_again() {
    let (primary, bank) = Bank::on_own_server(&[]).await;
    let standby = primary.standby("s1").unwrap();
    let proxy = Proxy::for_postgres(standby.port()).await;
    let (branch, evidence) = bank.prepared(1).await;
    let position = primary.wal_position().unwrap();
    until("the standby has the branch", async || standby.wal_position().is_ok_and(|at| at >= position)).await;
    let resource = resource(&proxy.url(&bank.url));
    for prepared in [Some(&evidence), None] {
        assert_fails(resource.commit(&branch, &evidence, prepared).await, "standby");
    }
    proxy.lead_to(primary.port());
    assert_eq!(resource.commit(&branch, &evidence, Some(&evidence)).await, COMMITTED);
}

/// The same for the service's own connections.
#[tokio::test]
async fn after_a_failover_work_goes_to_the_new_primary() {
    let (primary, bank) = Bank::on_own_server(&[]).await;
    let standby = primary.standby("s1").unwrap();
    let position = primary.wal_position().unwrap();
    until("the standby has the database", async || standby.wal_position().is_ok_and(|at| at >= position))
        .await;
    let proxy = Proxy::for_postgres(standby.port()).await;
    // Make this many connections before the address changes.
    let pool = pool(&proxy.url(&bank.url), 3);
    let resource = PostgresResource::new("bank", pool).unwrap();
    let work = async || {
        let branch = bank.branch();
        let mut work = testing::begin(&resource, &branch, BeginOptions::new()).await.ok()?;
        work.try_run("INSERT INTO ledger (key) VALUES (1)").await.ok()
    };
    assert_eq!(futures::join!(work(), work(), work()), (None, None, None));
    proxy.lead_to(primary.port());
    until("the work is done", work).await;
}

/// Runs something whose commit waits for a missing standby, and cancels that wait. The server then answers
/// with success and a warning. Commits can proceed once another one waits to find out.
async fn with_a_cancelled_wait<T: std::fmt::Debug>(
    server: &PostgresServer,
    bank: &Bank,
    work: impl Future<Output = T>,
) -> T {
    server.set("synchronous_standby_names", "nobody").unwrap();
    let waits =
        async |but: i32| bank.until_session(&format!("wait_event = 'SyncRep' AND pid <> {but}")).await;
    // The server has read the setting. It takes effect a moment later.
    let waiting = until("commits wait", async || {
        let write = sqlx::query("SELECT pg_logical_emit_message(true, '', '')").execute(&bank.outside);
        tokio::select! {
            written = write => written.map(|_| None).unwrap(),
            pid = waits(0) => Some(pid),
        }
    })
    .await;
    bank.run(&format!("SELECT pg_terminate_backend({waiting}, 60000)")).await;
    let meddling = async {
        let first = waits(0).await;
        bank.run(&format!("SELECT pg_cancel_backend({first})")).await;
        waits(first).await;
    };
    let mut work = Box::pin(work);
    tokio::select! {
        () = meddling => {}
        answer = &mut work => panic!("answered though nothing reached a standby: {answer:?}"),
    }
    server.set("synchronous_standby_names", "").unwrap();
    work.await
}

/// [H8]
#[tokio::test]
async fn a_commit_that_did_not_reach_the_standby_is_not_taken_for_replicated() {
    let (server, bank) = Bank::on_own_server(&[]).await;
    // The service's role suppresses warnings.
    bank.run("ALTER ROLE CURRENT_USER SET client_min_messages = error").await;
    PostgresResource::install(&bank.outside).await.unwrap();
    let branch = bank.worked(1).await;
    let evidence = yes(with_a_cancelled_wait(&server, &bank, bank.resource.prepare(&branch, None)).await);
    let committing = bank.resource.commit(&branch, &evidence, Some(&evidence));
    let outcome = with_a_cancelled_wait(&server, &bank, committing).await;
    assert_eq!(outcome, COMMITTED);
    let branch = bank.worked(2).await;
    let answer = with_a_cancelled_wait(&server, &bank, bank.resource.commit_one_phase(&branch, None)).await;
    assert_eq!(answer, RegisterAnswer::Committed);
}

/// Otherwise a participant could not attach to a restarted coordinator.
#[tokio::test]
async fn while_commits_wait_for_a_standby_the_database_can_be_checked_and_scanned() {
    let (server, bank) = Bank::on_own_server(&[]).await;
    let resource = bank.restarted().ending_connections(3);
    let branches = bank.prepared_many(5).await;
    server.set("synchronous_standby_names", "nobody").unwrap();
    let ending = branches.iter().map(|(branch, evidence)| resource.commit(branch, evidence, Some(evidence)));
    let looking = async {
        bank.until_session(postgres::WAITS_FOR_STANDBY).await;
        let (checked, found) = futures::join!(resource.check(), resource.recover(&bank.cluster));
        server.set("synchronous_standby_names", "").unwrap();
        checked.unwrap();
        assert_eq!(found.unwrap().len(), branches.len());
    };
    let (outcomes, ()) = futures::join!(join_all(ending), looking);
    assert!(outcomes.iter().all(|outcome| *outcome == COMMITTED), "{outcomes:?}");
}

/// Giving up would cost the server a session for each attempt. Checks must not leave sessions behind either.
#[tokio::test]
async fn a_commit_that_waits_for_a_standby_is_waited_for_with_one_connection() {
    END_CHECK_PERIOD.set(Duration::from_millis(500));
    let (server, bank) = Bank::on_own_server(&[]).await;
    let (proxy, resource) = bank.behind_proxy().await;
    let (branch, evidence) = bank.prepared(1).await;
    server.set("synchronous_standby_names", "nobody").unwrap();
    let waiting = async {
        // One connection for the first order, and one for each check.
        until("it is looked at twice", async || proxy.connections() >= 3).await;
        bank.until_sessions("query LIKE 'COMMIT PREPARED%'", 1).await;
        server.set("synchronous_standby_names", "").unwrap();
    };
    let (outcome, ()) = futures::join!(resource.commit(&branch, &evidence, Some(&evidence)), waiting);
    assert_eq!(outcome, COMMITTED);
}

//! A service starts after a crash or on a copy of its log, gets a new password, and shuts down.

use std::time::Duration;

use futures::FutureExt as _;
use pactum::embedded::Credentials;
use pactum::{BeginError, Pactum, TransactionError};
use pactum_test_kit::wait::{SOON, until, until_eq};
use pactum_test_kit::{Sql as _, assert_fails};
use pactum_tests::bank::{Entry, apply};
use pactum_tests::history::fresh_key;
use pactum_tests::process::At;
use sqlx::PgPool;

use crate::embedded::{Databases, attach, crash, transfer};

/// Databases in which a killed service has left prepared branches, and the key of their transfer.
async fn after_crash(at: At) -> (Databases, String) {
    let databases = Databases::create().await;
    let key = crash(databases.log(), &databases, "2", at).await;
    assert!(databases.prepared().await > 0);
    (databases, key)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_that_ends_at_once_finishes_what_a_crash_has_left() {
    let (databases, key) = after_crash(At::Kill("decision-durable", 1)).await;
    let pactum = Pactum::embedded_strict(databases.log()).await.unwrap();
    transfer(&pactum, &attach(&pactum, &databases).await, &fresh_key()).await.unwrap();
    pactum.shutdown().await;
    assert_eq!(databases.prepared().await, 0);
    assert!(databases.settled(&key).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn migrations_can_wait_for_recovery() {
    // The first vote may be that of the last branch, which is never prepared.
    let (databases, key) = after_crash(At::Kill("vote-received", 2)).await;
    let pactum = Pactum::embedded_strict(databases.log()).await.unwrap();
    attach(&pactum, &databases).await;
    assert_fails(pactum.recovered(Duration::ZERO).await, "bank-");
    pactum.recovered(SOON).await.unwrap();
    assert_eq!(databases.prepared().await, 0);
    assert!(!databases.settled(&key).await);
}

/// In a copy of production's log, its coordinators have addresses but no heartbeat.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_on_a_copy_of_the_log_does_not_call_the_coordinators_of_the_original() {
    let databases = Databases::create().await;
    let production = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let log = pactum_coordinator::open_log(databases.log()).await.unwrap();
    let copied = log.start_incarnation(&production.local_addr().unwrap().to_string()).await.unwrap();
    let staging = Pactum::embedded_strict(databases.log()).await.unwrap();
    attach(&staging, &databases).await;
    let alive = format!(
        "SELECT count(*) FROM pactum.incarnations WHERE id = '{}' AND ended_at IS NULL",
        copied.as_uuid()
    );
    until_eq("the end of the copied coordinator", 0, async || {
        databases.books[0].pool().value::<i64>(&alive).await
    })
    .await;
    assert!(production.accept().now_or_never().is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn branches_and_log_go_on_after_a_change_of_the_password() {
    let databases = Databases::create().await;
    let owner = databases.books[0].pool();
    owner.run("CREATE ROLE rotated SUPERUSER LOGIN PASSWORD 'old'").await;
    let login = |password| (*owner.connect_options()).clone().username("rotated").password(password);
    let pool = PgPool::connect_with(login("old")).await.unwrap();
    let of_pool = pool.clone();
    let credentials = Credentials::new(move |_| std::future::ready(Ok((*of_pool.connect_options()).clone())));
    let pactum =
        Pactum::embedded_strict_with(databases.log()).credentials(credentials).start().await.unwrap();
    let other = pactum.postgres("bank-b", databases.books[1].pool().clone()).await.unwrap();
    let banks = [pactum.postgres("bank-a", pool.clone()).await.unwrap(), other];
    transfer(&pactum, &banks, &fresh_key()).await.unwrap();

    pool.set_connect_options(login("new"));
    owner.run("ALTER ROLE rotated PASSWORD 'new'").await;
    owner
        .run("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = 'rotated'")
        .await;
    // Commits are refused until the log is connected again.
    let key = until("a commit", async || {
        let key = fresh_key();
        transfer(&pactum, &banks, &key).await.ok().map(|()| key)
    })
    .await;
    assert!(databases.settled(&key).await);
}

/// On one thread, so that the subscriber sees all tasks.
#[tokio::test]
async fn a_shutdown_refuses_new_transactions_and_warns_of_nothing() {
    let databases = Databases::create().await;
    let pactum = Pactum::embedded_strict(databases.log()).await.unwrap();
    let banks = attach(&pactum, &databases).await;
    let (running, key) = (pactum.begin().await.unwrap(), fresh_key());
    for bank in &banks {
        let mut branch = bank.begin(running.context()).await.unwrap();
        apply(&mut branch, &Entry::new(&key, "1", 1)).await.unwrap();
        branch.enlist().await.unwrap();
    }
    let said = tempfile::NamedTempFile::new().unwrap();
    let subscriber =
        tracing_subscriber::fmt().with_env_filter("pactum=info").with_writer(said.reopen().unwrap());
    // With a single subscriber, an event that first occurs on another test's thread is switched off for all.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let _listening = tracing::subscriber::set_default(subscriber.finish());

    let mut stopping = Box::pin(pactum.clone().shutdown());
    assert!(futures::poll!(&mut stopping).is_pending());
    let late = transfer(&pactum, &banks, &fresh_key()).await.unwrap_err();
    assert!(
        matches!(late.downcast_ref(), Some(TransactionError::Begin(BeginError::ShuttingDown))),
        "{late:?}"
    );
    let (outcome, ()) = tokio::join!(running.commit().outcome(), stopping);
    assert!(outcome.unwrap().is_committed() && databases.settled(&key).await);
    assert_eq!(pactum.begin().await.unwrap_err(), BeginError::ShuttingDown);
    let said = std::fs::read_to_string(said.path()).unwrap();
    assert!(said.contains("the participant has stopped") && !said.contains("WARN"), "{said}");
}

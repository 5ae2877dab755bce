//! Servers that are not the primary, and commits that may not have reached the standby.

use std::time::Duration;

use futures::future::join_all;
use pactum::resource::{BeginOptions, PostgresResource, Resource};
use pactum::testing;
use pactum_timers::sdk::END_CHECK_PERIOD;

use pactum_core::coordinator::RegisterAnswer;
use pactum_core::outcome::BranchOutcome;
use pactum_postgres_server::PostgresServer;

use crate::postgres_resource::bank::{Bank, pool, resource, until, yes};
use crate::proxy::Proxy;

/// The address first led to the old primary, which is now a standby, and now leads to the new one. Existing
/// connections stay with the old one.
#[tokio::test]
async fn after_a_failover_no_connection_to_the_old_primary_is_used_again() {
    let primary = PostgresServer::start().unwrap();
    let bank = Bank::open_on(&primary).await;
    let standby = primary.standby("s1").unwrap();
    let proxy = Proxy::start(standby.port()).await;
    let (branch, evidence) = bank.prepared(1).await;
    let position = primary.wal_position().unwrap();
    until("the standby has the branch", async || (standby.wal_position().ok()? >= position).then_some(()))
        .await;
    let resource = resource(&proxy.url(&bank.url, primary.port()));
    for prepared in [Some(&evidence), None] {
        let error = resource.commit(&branch, &evidence, prepared).await.unwrap_err().to_string();
        assert!(error.contains("standby"), "{error}");
    }
    proxy.lead_to(primary.port());
    let outcome = resource.commit(&branch, &evidence, Some(&evidence)).await;
    assert_eq!(outcome, Ok(BranchOutcome::Committed));
}

/// The same for the service's own connections.
#[tokio::test]
async fn after_a_failover_work_goes_to_the_new_primary() {
    let primary = PostgresServer::start().unwrap();
    let bank = Bank::open_on(&primary).await;
    let standby = primary.standby("s1").unwrap();
    let position = primary.wal_position().unwrap();
    until("the standby has the database", async || (standby.wal_position().ok()? >= position).then_some(()))
        .await;
    let proxy = Proxy::start(standby.port()).await;
    // Make this many connections before the address changes.
    let pool = pool(&proxy.url(&bank.url, primary.port()), 3);
    let resource = PostgresResource::new("bank", pool).unwrap();
    let work = async || {
        let branch = bank.branch();
        let mut work = testing::begin(&resource, &branch, BeginOptions::new()).await.ok()?;
        sqlx::raw_sql("INSERT INTO ledger (key) VALUES (1)").execute(&mut *work).await.ok().map(drop)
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
    let waits = async |but: i32| {
        until("a commit waits for the standby", async || {
            sqlx::query_scalar::<_, i32>(
                "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND pid <> $1 LIMIT 1",
            )
            .bind(but)
            .fetch_optional(&bank.outside)
            .await
            .unwrap()
        })
        .await
    };
    // The server has read the setting. It takes effect a moment later.
    let waiting = until("commits wait", async || {
        let write = sqlx::query("SELECT pg_logical_emit_message(true, '', '')").execute(&bank.outside);
        tokio::select! {
            written = write => written.map(|_| None).unwrap(),
            pid = waits(0) => Some(pid),
        }
    })
    .await;
    sqlx::query("SELECT pg_terminate_backend($1, 60000)").bind(waiting).execute(&bank.outside).await.unwrap();
    let meddling = async {
        let first = waits(0).await;
        sqlx::query("SELECT pg_cancel_backend($1)").bind(first).execute(&bank.outside).await.unwrap();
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
    let server = PostgresServer::start().unwrap();
    let bank = Bank::open_on(&server).await;
    // The service's role suppresses warnings.
    bank.run("ALTER ROLE CURRENT_USER SET client_min_messages = error").await;
    PostgresResource::install(&bank.outside).await.unwrap();
    let branch = bank.worked(1).await;
    let evidence = yes(with_a_cancelled_wait(&server, &bank, bank.resource.prepare(&branch, None)).await);
    let committing = bank.resource.commit(&branch, &evidence, Some(&evidence));
    let outcome = with_a_cancelled_wait(&server, &bank, committing).await;
    assert_eq!(outcome, Ok(BranchOutcome::Committed));
    let branch = bank.worked(2).await;
    let answer = with_a_cancelled_wait(&server, &bank, bank.resource.commit_one_phase(&branch, None)).await;
    assert_eq!(answer, RegisterAnswer::Committed);
}

/// Otherwise a participant could not attach to a restarted coordinator.
#[tokio::test]
async fn while_commits_wait_for_a_standby_the_database_can_be_checked_and_scanned() {
    let server = PostgresServer::start().unwrap();
    let bank = Bank::open_on(&server).await;
    let resource = bank.restarted().ending_connections(3);
    let mut branches = Vec::new();
    for key in 0..5 {
        branches.push(bank.prepared(key).await);
    }
    server.set("synchronous_standby_names", "nobody").unwrap();
    let ending = branches.iter().map(|(branch, evidence)| resource.commit(branch, evidence, Some(evidence)));
    let looking = async {
        until("a commit waits for the standby", async || {
            let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
            let waiting: i64 = sqlx::query_scalar(waiting).fetch_one(&bank.outside).await.unwrap();
            (waiting > 0).then_some(())
        })
        .await;
        let (checked, found) = futures::join!(resource.check(), resource.recover(&bank.cluster));
        server.set("synchronous_standby_names", "").unwrap();
        checked.unwrap();
        assert_eq!(found.unwrap().len(), branches.len());
    };
    let (outcomes, ()) = futures::join!(join_all(ending), looking);
    assert!(outcomes.iter().all(|outcome| *outcome == Ok(BranchOutcome::Committed)), "{outcomes:?}");
}

/// Giving up would cost the server a session for each attempt. Checks must not leave sessions behind either.
#[tokio::test]
async fn a_commit_that_waits_for_a_standby_is_waited_for_with_one_connection() {
    END_CHECK_PERIOD.set(Duration::from_millis(500));
    let server = PostgresServer::start().unwrap();
    let bank = Bank::open_on(&server).await;
    let proxy = Proxy::start(server.port()).await;
    let resource = resource(&proxy.url(&bank.url, server.port()));
    let (branch, evidence) = bank.prepared(1).await;
    server.set("synchronous_standby_names", "nobody").unwrap();
    let waiting = async {
        // One connection for the first order, and one for each check.
        until("it is looked at twice", async || (proxy.connections_made() >= 3).then_some(())).await;
        until("the looks leave no connection", async || {
            let orders = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'COMMIT PREPARED%'";
            let orders: i64 = sqlx::query_scalar(orders).fetch_one(&bank.outside).await.unwrap();
            (orders == 1).then_some(())
        })
        .await;
        server.set("synchronous_standby_names", "").unwrap();
    };
    let (outcome, ()) = futures::join!(resource.commit(&branch, &evidence, Some(&evidence)), waiting);
    assert_eq!(outcome, Ok(BranchOutcome::Committed));
}

//! What a transaction costs the log: one forced write for a commit, none for an abort (law 3).

use std::time::Duration;

use pactum_coordinator::config::Config;
use pactum_postgres_server::PostgresServer;
use pactum_test_kit::Psql as _;
use pactum_test_kit::postgres;
use pactum_test_kit::wait::until;
use pactum_tests::bank::{self, Bank, Entry};
use pactum_tests::cluster::{Cluster, config};
use pactum_tests::history::{TIMEOUT, fresh_key};
use rustix::process::{Pid, Signal, kill_process};

use crate::support::Banks;

/// Pauses the server's WAL writer, at a moment when it is idle and holds no lock. Returns its process.
async fn pause_wal_writer(server: &PostgresServer) -> Pid {
    let query = "select pid from pg_stat_activity where wait_event = 'WalWriterMain'";
    let idle = || Pid::from_raw(server.psql("postgres", query).unwrap().parse().ok()?);
    until("the WAL writer being idle", async || {
        let writer = idle()?;
        kill_process(writer, Signal::STOP).unwrap();
        let paused = idle();
        if paused.is_none() {
            kill_process(writer, Signal::CONT).unwrap();
        }
        paused
    })
    .await
}

/// How often the server has forced its write-ahead log. Processes report their count when they end, so this first
/// waits until all connections are closed.
async fn forces(server: &PostgresServer) -> i64 {
    let others = "pg_stat_activity where backend_type = 'client backend' and pid <> pg_backend_pid()";
    until("all connections to the log ending", async || server.count("postgres", others) == 0).await;
    let version: i64 = server.psql("postgres", "show server_version_num").unwrap().parse().unwrap();
    if version < 150_000 {
        // It may answer with statistics that are half a second old.
        tokio::time::sleep(Duration::from_millis(600)).await;
    }
    let query = if version < 180_000 {
        "select wal_sync from pg_stat_wal"
    } else {
        "select sum(fsyncs)::bigint from pg_stat_io where object = 'wal'"
    };
    server.psql("postgres", query).unwrap().parse().unwrap()
}

/// Each heartbeat forces the log too, so their number would depend on the speed of the machine.
fn without_heartbeats() -> Config {
    Config { heartbeat: Duration::from_mins(10), lease: Duration::from_mins(30), ..config() }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Work {
    Nothing,
    Commits,
    Aborts,
}

/// Starts a coordinator, commits one transaction and aborts another, does the work, and stops the coordinator. Returns
/// the number of forced writes.
async fn run(server: &PostgresServer, log_url: &str, work: Work, urls: &[String; 2]) -> i64 {
    let before = forces(server).await;
    let cluster = Cluster::start_on(log_url, without_heartbeats()).await;
    let url = cluster.coordinator.public_url();
    let (a, b) = (
        Bank::start("bank-a", &urls[0], &url, false).await,
        Bank::start("bank-b", &urls[1], &url, false).await,
    );
    let banks = Banks::of(a, b, cluster).await;
    let mut todo = vec![Work::Commits, Work::Aborts];
    if work != Work::Nothing {
        todo.extend([work; 100]);
    }
    for (number, work) in todo.into_iter().enumerate() {
        if work == Work::Commits {
            banks.commit_transfer("1", 1).await;
        } else if number % 2 == 0 {
            // One bank votes no.
            let entry = Entry::new(&fresh_key(), "1", 1);
            let submit = banks.pactum.submit().operation("bank-a", "apply", entry.payload());
            let outcome = submit.operation("bank-b", "refuse", entry.payload()).outcome().await.unwrap();
            assert!(!outcome.is_committed(), "{outcome:?}");
        } else {
            let (tx, _) = banks.begin(TIMEOUT, "1", 1).await;
            let _aborted = tx.abort().await.unwrap();
        }
    }
    let Banks { pactum, a, b, coordinator: cluster } = banks;
    drop(pactum);
    a.stop().await;
    b.stop().await;
    cluster.coordinator.stop().await.unwrap();
    forces(server).await - before
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_forces_the_log_once_and_an_abort_never() {
    let server =
        postgres::own(&[("wal_writer_delay", "10s"), ("autovacuum", "off"), ("checkpoint_timeout", "1h")]);
    // It forces writes that no commit waits for (end records): the more of them, the slower the machine.
    let wal_writer = pause_wal_writer(&server).await;
    let log_url = postgres::database(&server, "log");
    let database = async |name| bank::database(postgres::shared(), name).await;
    let banks = &[database("bank-a").await, database("bank-b").await];
    let measure = |work| Box::pin(run(&server, &log_url, work, banks));
    measure(Work::Nothing).await; // the first makes the schema
    let idle = measure(Work::Nothing).await;
    let commits = measure(Work::Commits).await - idle;
    let aborts = measure(Work::Aborts).await - idle;
    kill_process(wal_writer, Signal::CONT).unwrap();
    assert!((98..=105).contains(&commits), "100 commits forced the log {commits} times (idle: {idle})");
    assert!(aborts <= 5, "100 aborts forced the log {aborts} times (idle: {idle})");
}

//! What a transaction costs the log: one forced write for a commit, none for an abort (law 3).

use pactum_postgres_server::PostgresServer;
use pactum_tests::bank::{Bank, Entry, Teller};
use pactum_tests::cluster::{Cluster, config};
use pactum_tests::history::{TIMEOUT, Told, fresh_key, transfer};
use pactum_tests::postgres;
use pactum_tests::wait::eventually;
use rustix::process::{Pid, Signal, kill_process};

/// Pauses the server's WAL writer, at a moment when it is idle and holds no lock. Returns its process.
async fn pause_wal_writer(server: &PostgresServer) -> Pid {
    let query = "select pid from pg_stat_activity where wait_event = 'WalWriterMain'";
    let idle = || Pid::from_raw(server.psql("postgres", query).unwrap().parse().ok()?);
    eventually("the WAL writer being idle", || async {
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
    let others = "select count(*) from pg_stat_activity where backend_type = 'client backend' and pid <> pg_backend_pid()";
    eventually("all connections to the log ending", || async {
        (server.psql("postgres", others).unwrap() == "0").then_some(())
    })
    .await;
    let version: i64 = server.psql("postgres", "show server_version_num").unwrap().parse().unwrap();
    if version < 150_000 {
        // It may answer with statistics that are half a second old.
        tokio::time::sleep(std::time::Duration::from_millis(600)).await;
    }
    let query = if version < 180_000 {
        "select wal_sync from pg_stat_wal"
    } else {
        "select sum(fsyncs)::bigint from pg_stat_io where object = 'wal'"
    };
    server.psql("postgres", query).unwrap().parse().unwrap()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Work {
    Nothing,
    Commits,
    Aborts,
}

/// Starts a coordinator, commits one transaction and aborts another, does the work, and stops the coordinator. Returns
/// the number of forced writes.
async fn run(server: &PostgresServer, log_url: &str, work: Work, banks: [&str; 2]) -> i64 {
    let before = forces(server).await;
    let cluster = Cluster::start_on(log_url, config()).await;
    let url = cluster.coordinator.public_url();
    let (a, b) = (
        Bank::start("bank-a", banks[0], &url, false).await,
        Bank::start("bank-b", banks[1], &url, false).await,
    );
    let pactum = cluster.application().await;
    let mut todo = vec![Work::Commits, Work::Aborts];
    if work != Work::Nothing {
        todo.extend([work; 100]);
    }
    for (number, work) in todo.into_iter().enumerate() {
        if work == Work::Commits {
            let done = transfer(&pactum, &a, &b, "1", 1).await;
            assert_eq!(done.told, Told::Committed, "{done:?}");
        } else if number % 2 == 0 {
            // One bank votes no.
            let entry = Entry::new(&fresh_key(), "1", 1);
            let submit = pactum.submit().operation("bank-a", "apply", entry.payload());
            let outcome = submit.operation("bank-b", "refuse", entry.payload()).await.unwrap();
            assert!(!outcome.is_committed(), "{outcome:?}");
        } else {
            let tx = pactum.begin().timeout(TIMEOUT).await.unwrap();
            let context = tx.context().clone();
            a.apply(&context, &Entry::new(&fresh_key(), "1", 1)).await.unwrap();
            b.apply(&context, &Entry::new(&fresh_key(), "1", 1)).await.unwrap();
            let _aborted = tx.abort().await.unwrap();
        }
    }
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
    // It forces writes that no commit waits for (heartbeats, end records): the more of them, the slower the machine.
    let wal_writer = pause_wal_writer(&server).await;
    let log_url = postgres::database(&server, "log");
    let banks =
        [postgres::database(postgres::shared(), "bank-a"), postgres::database(postgres::shared(), "bank-b")];
    for url in &banks {
        pactum_tests::bank::Books::create(url).await;
    }
    let banks = [banks[0].as_str(), banks[1].as_str()];
    run(&server, &log_url, Work::Nothing, banks).await; // the first makes the schema
    let idle = run(&server, &log_url, Work::Nothing, banks).await;
    let commits = run(&server, &log_url, Work::Commits, banks).await - idle;
    let aborts = run(&server, &log_url, Work::Aborts, banks).await - idle;
    kill_process(wal_writer, Signal::CONT).unwrap();
    assert!((98..=105).contains(&commits), "100 commits forced the log {commits} times (idle: {idle})");
    assert!(aborts <= 5, "100 aborts forced the log {aborts} times (idle: {idle})");
}

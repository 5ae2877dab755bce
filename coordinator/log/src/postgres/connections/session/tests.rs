//! Sessions that share their server process with others, as behind a pooler in transaction mode.

use std::sync::Arc;

use pactum_core::id::{Gid, Incarnation};
use pactum_core::outcome::{LookUpResult, ProposalResult};
use pactum_log_contract::gid;
use pactum_postgres_server::{PgBouncer, PoolMode, PostgresServer};

use super::*;
use crate::postgres::writer::PostgresWriter;
use crate::postgres::{PostgresLog, PostgresLogOptions};
use crate::{DecisionLog as _, DecisionWriter as _, Proposal};

// The contract links another build of this crate, so its `Proposal` is not the one of these tests.
fn commit(own: Incarnation, gid: Gid, number: u64) -> Proposal {
    Proposal { record: pactum_log_contract::commit(own, gid, number).record, number }
}

fn abort(own: Incarnation, gid: Gid) -> Proposal {
    Proposal { record: pactum_log_contract::abort(own, gid).record, number: 0 }
}

async fn open(url: &str) -> PostgresLog {
    PostgresLog::open(PostgresLogOptions::from_url(url).unwrap()).await.unwrap()
}

#[tokio::test]
async fn a_decision_is_forced_whatever_another_client_left_in_the_session() {
    // With these settings a write that is not forced stays in memory for ten seconds, and a kill loses it.
    let settings = [("autovacuum", "off"), ("wal_writer_delay", "10s"), ("checkpoint_timeout", "1h")];
    let server = PostgresServer::start_with(&settings).unwrap();
    let url = server.create_database("log").unwrap();
    let log = open(&url).await;
    let own = log.start_incarnation("here").await.unwrap();
    let mut writer = PostgresWriter::open(Arc::clone(&log.server)).await.unwrap();
    // A single commit and a batch use different statements.
    let batches = [vec![commit(own, gid(1), 1)], vec![commit(own, gid(2), 2), commit(own, gid(3), 3)]];
    for batch in batches {
        writer.session.execute("SET synchronous_commit = off").await.unwrap();
        let answers = writer.write(own, &batch).await;
        assert!(answers.iter().all(|answer| *answer == ProposalResult::Won), "{answers:?}");
        server.kill().unwrap();
        server.restart().unwrap();
        let log = open(&url).await;
        let gids: Vec<_> = batch.iter().map(|proposal| proposal.record.id.gid).collect();
        let found = log.look_up(&gids).await.unwrap();
        assert!(found.iter().all(|found| matches!(found, LookUpResult::Stands(_))), "{found:?}");
        writer = PostgresWriter::open(Arc::clone(&log.server)).await.unwrap();
    }
}

#[tokio::test]
async fn nothing_is_written_or_concluded_on_a_server_process_that_is_not_ours() {
    let server = PostgresServer::start().unwrap();
    let log = open(&server.create_database("log").unwrap()).await;
    let own = log.start_incarnation("here").await.unwrap();
    for proposal in [commit(own, gid(1), 1), abort(own, gid(2))] {
        let mut writer = PostgresWriter::open(Arc::clone(&log.server)).await.unwrap();
        // As if the pooler had given this process to another session of Pactum.
        writer.session.execute("SET pactum.session = 'another'").await.unwrap();
        assert_eq!(writer.write(own, &[proposal]).await, [ProposalResult::Unknown]);
        let problem = writer.problem().unwrap().text;
        assert!(problem.contains("transaction mode") && problem.contains("pool_mode = session"), "{problem}");
    }
    let mut session = log.server.session(Commits::Forced).await.unwrap();
    session.execute("RESET pactum.session").await.unwrap();
    assert!(matches!(session.barrier().await, Err(SessionError::Replaced)));
    assert!(matches!(session.begin_forced().await, Err(SessionError::Replaced)));
    assert_eq!(
        log.look_up(&[gid(1), gid(2)]).await.unwrap(),
        [LookUpResult::NoRecord, LookUpResult::NoRecord]
    );
}

/// Cancels each wait for a standby until `work` has ended.
async fn with_waits_cancelled<T>(canceller: &mut Session, work: impl Future<Output = T>) -> T {
    let is_done = AtomicBool::new(false);
    let working = async {
        let result = work.await;
        is_done.store(true, Ordering::Relaxed);
        result
    };
    let cancelling = async {
        let sql = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
        while !is_done.load(Ordering::Relaxed) {
            canceller.execute(sql).await.unwrap();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::join!(working, cancelling).0
}

/// The server reports success, with a warning.
#[tokio::test]
async fn a_cancelled_wait_for_a_standby_is_unknown_whatever_another_client_left_in_the_session() {
    let server = PostgresServer::start().unwrap();
    let log = open(&server.create_database("log").unwrap()).await;
    let own = log.start_incarnation("here").await.unwrap();
    let open_writer = async || PostgresWriter::open(Arc::clone(&log.server)).await.unwrap();
    let mut lone = (open_writer().await, vec![commit(own, gid(1), 1)]);
    let mut batch = (open_writer().await, vec![commit(own, gid(2), 2), commit(own, gid(3), 3)]);
    let mut session = log.server.session(Commits::Forced).await.unwrap();
    let mut canceller = log.server.session(Commits::Forced).await.unwrap();
    server.set("synchronous_standby_names", "nobody").unwrap();
    let silence = "SET client_min_messages = error";
    for (writer, proposals) in [&mut lone, &mut batch] {
        writer.session.execute(silence).await.unwrap();
        let answers = with_waits_cancelled(&mut canceller, writer.write(own, proposals)).await;
        assert_eq!(answers[0], ProposalResult::Unknown);
        let problem = writer.problem().unwrap().text;
        assert!(problem.contains("warning"), "{problem}");
    }
    session.execute(silence).await.unwrap();
    let forced = with_waits_cancelled(&mut canceller, session.barrier()).await;
    assert!(matches!(forced, Err(SessionError::Warned(_))), "{forced:?}");
}

/// The other host does not answer, which says nothing about this one.
#[tokio::test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs PgBouncer: tests/run all")]
async fn a_pooler_that_was_noticed_is_looked_for_at_the_host_that_is_used() {
    let server = PostgresServer::start().unwrap();
    let url = server.create_database("log").unwrap();
    open(&url).await;
    let pooler = PgBouncer::start(&server, PoolMode::Transaction, &[]).unwrap();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = pooler.url("log").replace("/log", &format!(",{}/log", silent.local_addr().unwrap()));
    let server = Arc::new(SharedState {
        hosts: Hosts::from_url(&url).unwrap(),
        limit: CONNECT_LIMIT_MIN.get(),
        standbys_min: 0,
        is_member: false,
        ledger: Ledger::default(),
        is_short: AtomicBool::new(false),
        is_pooled: AtomicBool::new(true),
    });
    let refused = PostgresWriter::open(server).await.unwrap_err().to_string();
    assert!(refused.contains("pooler"), "{refused}");
}

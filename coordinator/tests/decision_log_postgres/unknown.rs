//! Lost, late and unreliable answers: B2, B6, B10, H8.

use std::sync::Arc;
use std::time::Duration;

use pactum_coordinator::decision_log::postgres::{PostgresLog, PostgresLogOptions};
use pactum_coordinator::decision_log::{DecisionLog as _, DecisionLogError};
use pactum_core::outcome::{LookUpResult, ProposalResult};
use pactum_log_contract::{abort, commit, gid};
use pactum_test_kit::Sql as _;
use pactum_test_kit::wait::within;

use crate::decision_log_postgres::fixture::{Fixture, HOLD_GID_1, LIMIT, lost, results, write};

#[tokio::test]
async fn h8_a_cancelled_wait_for_a_synchronous_standby_is_unknown() {
    let (server, fixture) = Fixture::on_own_server(&[]).await;
    let (own, writer) = fixture.started().await;
    let other = fixture.log.open_writer().await.unwrap();
    server.set("synchronous_standby_names", "nobody").unwrap();
    let writing = write(writer, own, vec![commit(own, gid(1), 1)]);
    fixture.until("wait_event = 'SyncRep'", 1).await;
    let cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    let mut canceller = fixture.session_after(cancel).await;
    let (mut writer, answers) = tokio::time::timeout(LIMIT, writing).await.unwrap().unwrap();
    assert_eq!(answers, [ProposalResult::Unknown]);
    assert_eq!(writer.write(own, &[abort(own, gid(2))]).await, [ProposalResult::Unknown], "it is spent");
    // B6: the row is visible, but is only returned after a forced write of our own, which waits as well.
    let log = Arc::clone(&fixture.log);
    let looking = tokio::spawn(async move { log.look_up(&[gid(1)]).await });
    fixture.until("wait_event = 'SyncRep'", 1).await;
    assert!(!looking.is_finished());
    canceller.run(cancel).await;
    assert!(looking.await.unwrap().is_err(), "a cancelled barrier is none");
    let settling = write(other, own, vec![commit(own, gid(1), 1)]);
    fixture.until("wait_event = 'SyncRep'", 1).await;
    server.set("synchronous_standby_names", "").unwrap();
    assert_eq!(results(settling).await, [lost(&commit(own, gid(1), 1))]);
}

#[tokio::test]
async fn b2_a_server_that_does_not_answer_in_time_is_unknown_and_the_key_waits_for_it() {
    let fixture = Fixture::new().await;
    let own = fixture.log.start_incarnation("here").await.unwrap();
    let limit = Duration::from_millis(600);
    let options = PostgresLogOptions::from_url(&fixture.url).unwrap().with_answer_limit(limit);
    // The short limit also holds while it connects.
    let connect = async || PostgresLog::open(options.clone()).await.ok()?.open_writer().await.ok();
    let writer = within(LIMIT, "a writer with a short limit", connect).await;
    let mut stranger = fixture.session_after(HOLD_GID_1).await;
    assert_eq!(results(write(writer, own, vec![commit(own, gid(1), 1)])).await, [ProposalResult::Unknown]);
    stranger.run("ROLLBACK").await;
    let writer = fixture.log.open_writer().await.unwrap();
    let settled = results(write(writer, own, vec![commit(own, gid(1), 1)])).await;
    assert!(settled == [ProposalResult::Won] || settled == [lost(&commit(own, gid(1), 1))], "{settled:?}");
}

#[tokio::test]
async fn b2_a_connection_that_is_killed_in_mid_write_is_unknown() {
    let (fixture, own, writer) = Fixture::running().await;
    let _stranger = fixture.session_after(HOLD_GID_1).await;
    let writing = write(writer, own, vec![commit(own, gid(1), 1)]);
    fixture.until_waiting(1).await;
    let kill = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() \
                AND wait_event_type = 'Lock'";
    fixture.session_after(kill).await;
    assert_eq!(results(writing).await, [ProposalResult::Unknown]);
}

#[tokio::test]
async fn b10_a_record_of_another_format_stops_recovery_and_is_never_skipped() {
    let (fixture, own, mut writer) = Fixture::running().await;
    writer.write(own, &[commit(own, gid(1), 1), commit(own, gid(2), 2)]).await;
    let _owner = fixture.session_after("UPDATE pactum.decisions SET format = 9 WHERE number = 1").await;
    let error = fixture.log.unfinished_commits(own, None, 10).await.unwrap_err();
    assert!(matches!(&error, DecisionLogError::Corrupt { gid: named, .. } if *named == gid(1).to_string()));
    // It affects only its own transaction, and the answer is not "no record".
    let found = fixture.log.look_up(&[gid(1), gid(2), gid(3)]).await.unwrap();
    let stands = LookUpResult::Stands(Box::new(commit(own, gid(2), 2).record));
    assert_eq!(found, [LookUpResult::Unknown, stands, LookUpResult::NoRecord]);
    let results = writer.write(own, &[abort(own, gid(1)), abort(own, gid(3))]).await;
    assert_eq!(results, [ProposalResult::Unknown, ProposalResult::Won]);
}

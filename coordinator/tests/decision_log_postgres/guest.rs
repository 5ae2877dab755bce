//! The log beside maintenance, and beside the advisory locks of an application.

use std::time::Duration;

use pactum_coordinator::decision_log::{DecisionLog as _, Release, postgres};
use pactum_core::outcome::ProposalResult;
use pactum_log_contract::{abort, beginning, commit, gid};
use pactum_test_kit::Sql as _;
use sqlx::{Connection as _, PgConnection};

use crate::decision_log_postgres::fixture::{Fixture, LIMIT, new_database, open, results, write};

#[tokio::test]
async fn what_waits_for_maintenance_names_it() {
    let (fixture, own, mut writer) = Fixture::running().await;
    let mut dba = fixture.connection().await;
    let pid: i32 = dba.value("SELECT pg_backend_pid()").await;
    dba.run("BEGIN; ANALYZE pactum.incarnations, pactum.log_state").await;
    let log = &fixture.log;
    let (ended, raised, released, held) = tokio::join!(
        log.end_incarnation(own),
        log.raise_floor(gid(1)),
        log.release(Release::All, "a test"),
        log.hold()
    );
    for error in [ended.err(), raised.err(), released.err(), held.err()].map(Option::unwrap) {
        assert!(error.is_blocked() && format!("{error:?}").contains(&format!("process {pid} ")), "{error:?}");
    }
    assert_eq!(writer.write(own, &[commit(own, gid(1), 1)]).await, [ProposalResult::Won]);
    dba.run("COMMIT").await;
    log.end_incarnation(own).await.unwrap();
    assert_eq!(writer.write(own, &[commit(own, gid(2), 2)]).await, [ProposalResult::Fenced]);
}

#[tokio::test]
async fn maintenance_lets_no_abort_pass_a_doubt() {
    for source in ["participant", "operator", "connection"] {
        let (fixture, owner, _) = Fixture::running().await;
        let (own, writer) = fixture.started().await;
        let limit = Duration::from_secs(3);
        let options = postgres::PostgresLogOptions::from_url(&fixture.url).unwrap().with_answer_limit(limit);
        let other = postgres::PostgresLog::open(options).await.unwrap();
        let mut dba = fixture.connection().await;
        if source == "connection" {
            dba.run("UPDATE pactum.log_state SET objects = 'before a restore'").await;
        }
        dba.run("BEGIN; ANALYZE pactum.incarnations, pactum.log_state").await;
        let doubting = tokio::spawn(async move {
            match source {
                "participant" => {
                    other.hear_committed(&[commit(owner, gid(1), 1).record.id], "bank-a").await.map(drop)
                }
                "operator" => other.doubt_all("restored").await,
                _ => other.open_writer().await.map(drop),
            }
        });
        fixture.until_waiting(1).await;
        let closing = write(writer, own, vec![abort(owner, gid(1))]);
        fixture.until_waiting(2).await;
        // The doubt outlasts its caller, and the time limits of its session.
        doubting.abort();
        if source == "participant" {
            tokio::time::sleep(limit + limit / 6).await;
            assert!(fixture.log.doubt_all("a second one").await.unwrap_err().is_blocked());
        }
        dba.run("COMMIT").await;
        assert_eq!(results(closing).await, [ProposalResult::Doubted], "{source}");
    }
}

#[tokio::test]
async fn a_role_that_sees_no_locks_notices_maintenance() {
    let (fixture, own, _writer) = Fixture::running().await;
    let mut dba =
        fixture.session_after("CREATE ROLE blind IN ROLE pg_read_all_data, pg_write_all_data").await;
    dba.run("REVOKE EXECUTE ON FUNCTION pg_lock_status FROM PUBLIC").await;
    let blind = open(&format!("{}?options=-crole%3Dblind", fixture.url)).await;
    dba.run("BEGIN; ANALYZE pactum.incarnations").await;
    assert!(blind.end_incarnation(own).await.unwrap_err().is_blocked());
    dba.run("COMMIT").await;
    blind.end_incarnation(own).await.unwrap();
}

/// This is what happens if maintenance begins just after the look for it.
#[tokio::test]
async fn no_commit_queues_behind_a_fence_that_cannot_see_the_maintenance() {
    let (fixture, own, _writer) = Fixture::running().await;
    let mut dba = fixture.connection().await;
    // With the first lock, it passes for a session of the log.
    dba.run("BEGIN; LOCK pactum.events IN EXCLUSIVE MODE; ANALYZE pactum.incarnations").await;
    let log = fixture.log();
    let ending = tokio::spawn(async move { log.end_incarnation(own).await });
    fixture.until_waiting(1).await;
    let as_a_commit = "BEGIN; LOCK pactum.incarnations IN ROW SHARE MODE NOWAIT; COMMIT";
    fixture.session_after(as_a_commit).await;
    dba.run("COMMIT").await;
    ending.await.unwrap().unwrap();
}

#[tokio::test]
async fn locks_of_an_application_stop_no_hold_and_no_entry_of_the_audit() {
    let fixture = Fixture::new().await;
    let mut application =
        fixture.session_after("SELECT pg_advisory_lock(hashtextextended('pactum:hold', 0))").await;
    application.run("SELECT pg_advisory_lock('pactum.audit'::regclass::oid::int8)").await;
    fixture.log.append_audit(&beginning(None, "a test")).await.unwrap();
    drop(fixture.log.hold().await.unwrap());

    // This is a hold of version 0.2.0.
    application.run("BEGIN; LOCK pactum.log_state IN EXCLUSIVE MODE").await;
    assert!(fixture.log.hold().await.is_err());
}

#[tokio::test]
async fn a_log_is_created_during_a_migration_of_the_application() {
    let url = new_database();
    let mut application = PgConnection::connect(&url).await.unwrap();
    // The key of sqlx is a multiple of the CRC-32 of the database's name.
    let name = url.rsplit('/').next().unwrap();
    let step = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0xedb8_8320);
    let crc = !name.bytes().fold(u32::MAX, |crc, byte| (0..8).fold(crc ^ u32::from(byte), step));
    application.run(&format!("SELECT pg_advisory_lock({})", 0x3d32_ad9e * i64::from(crc))).await;
    tokio::time::timeout(LIMIT, postgres::migrate(&url)).await.unwrap().unwrap();
}

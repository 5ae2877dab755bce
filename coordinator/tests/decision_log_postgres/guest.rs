//! The log beside maintenance, and beside the advisory locks of an application.

use pactum_coordinator::decision_log::contract::{beginning, commit, gid};
use pactum_coordinator::decision_log::{DecisionLog as _, postgres};
use pactum_core::outcome::ProposalResult;
use sqlx::{Connection as _, PgConnection};

use crate::decision_log_postgres::fixture::{Fixture, LIMIT, execute, new_database, open};

#[tokio::test]
async fn what_waits_for_maintenance_names_it() {
    let fixture = Fixture::new().await;
    let (own, mut writer) = fixture.started().await;
    let mut dba = fixture.connection().await;
    let pid: i32 = sqlx::query_scalar("SELECT pg_backend_pid()").fetch_one(&mut dba).await.unwrap();
    execute(&mut dba, "BEGIN; ANALYZE pactum.incarnations, pactum.log_state").await;
    let log = &fixture.log;
    let (ended, raised, doubted, held) =
        tokio::join!(log.end_incarnation(own), log.raise_floor(gid(1)), log.doubt_all("a test"), log.hold());
    for error in [ended.err(), raised.err(), doubted.err(), held.err()].map(Option::unwrap) {
        assert!(error.is_blocked() && format!("{error:?}").contains(&format!("process {pid} ")), "{error:?}");
    }
    assert_eq!(writer.write(own, &[commit(own, gid(1), 1)]).await, [ProposalResult::Won]);
    execute(&mut dba, "COMMIT").await;
    log.end_incarnation(own).await.unwrap();
    assert_eq!(writer.write(own, &[commit(own, gid(2), 2)]).await, [ProposalResult::Fenced]);
}

/// This is also what happens if maintenance begins just after the look for it.
#[tokio::test]
async fn no_commit_queues_behind_a_fence_that_cannot_see_the_maintenance() {
    let fixture = Fixture::new().await;
    let (own, _writer) = fixture.started().await;
    let mut dba = fixture.connection().await;
    execute(&mut dba, "CREATE ROLE blind IN ROLE pg_read_all_data, pg_write_all_data").await;
    execute(&mut dba, "REVOKE EXECUTE ON FUNCTION pg_lock_status FROM PUBLIC").await;
    let blind = open(&format!("{}?options=-crole%3Dblind", fixture.url)).await;
    execute(&mut dba, "BEGIN; ANALYZE pactum.incarnations").await;
    let ending = tokio::spawn(async move { blind.end_incarnation(own).await });
    fixture.until_waiting(1).await;
    let as_a_commit = "BEGIN; LOCK pactum.incarnations IN ROW SHARE MODE NOWAIT; COMMIT";
    execute(&mut fixture.connection().await, as_a_commit).await;
    execute(&mut dba, "COMMIT").await;
    ending.await.unwrap().unwrap();
}

#[tokio::test]
async fn locks_of_an_application_stop_no_hold_and_no_entry_of_the_audit() {
    let fixture = Fixture::new().await;
    let mut application = fixture.connection().await;
    execute(&mut application, "SELECT pg_advisory_lock(hashtextextended('pactum:hold', 0))").await;
    execute(&mut application, "SELECT pg_advisory_lock('pactum.audit'::regclass::oid::int8)").await;
    fixture.log.append_audit(&beginning(None, "a test")).await.unwrap();
    drop(fixture.log.hold().await.unwrap());

    // This is a hold of version 0.2.0.
    execute(&mut application, "BEGIN; LOCK pactum.log_state IN EXCLUSIVE MODE").await;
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
    sqlx::query("SELECT pg_advisory_lock($1)")
        .bind(0x3d32_ad9e * i64::from(crc))
        .execute(&mut application)
        .await
        .unwrap();
    tokio::time::timeout(LIMIT, postgres::migrate(&url)).await.unwrap().unwrap();
}

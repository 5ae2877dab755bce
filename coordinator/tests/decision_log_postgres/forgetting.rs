//! Forgetting (law 7; B8, H1): as the floor rises, the log holds no more than its retention.

use std::time::Duration;

use pactum_coordinator::decision_log::{DecisionLog as _, FinishUpdate, UndecidedRecord};
use pactum_core::id::TransactionId;
use pactum_core::outcome::{Details, LookUpResult, ProposalResult};
use pactum_log_contract::{abort, branch, commit, gid};
use pactum_test_kit::Sql as _;

use crate::decision_log_postgres::fixture::{Fixture, beat, look_up};

/// Commits in a batch, and the number of batches.
const BATCH: u64 = 500;
const BATCHES: u64 = 40;

#[tokio::test]
async fn b8_the_log_stays_flat_while_twenty_thousand_commits_pass_and_the_floor_moves() {
    let (fixture, own, mut writer) = Fixture::running().await;
    let mut watcher = fixture.connection().await;
    let (mut most, mut deleted) = (0, 0);
    for batch in 0..BATCHES {
        let numbers = batch * BATCH + 1..=(batch + 1) * BATCH;
        let proposals: Vec<_> = numbers.clone().map(|n| commit(own, gid(n), n)).collect();
        let results = writer.write(own, &proposals).await;
        assert!(results.iter().all(|result| *result == ProposalResult::Won));
        // All but the first of each batch finish at once. The first finishes one batch later.
        let straggler = |batch: u64| commit(own, gid(batch * BATCH + 1), 1).record.id;
        let update = FinishUpdate {
            mark: Some((own, *numbers.end())),
            add_stragglers: vec![straggler(batch)],
            remove_stragglers: (batch > 0).then(|| straggler(batch - 1).gid).into_iter().collect(),
        };
        fixture.log.record_finished(&update).await.unwrap();
        // Coordinators do this regularly, but here without any retention.
        if let Some(to) = fixture.log.newest_older_than(Duration::ZERO).await.unwrap() {
            assert_eq!(fixture.log.raise_floor(to).await.unwrap(), to);
        }
        loop {
            let gone = fixture.log.delete_below_floor(200).await.unwrap();
            assert!(gone <= 200);
            deleted += gone;
            if gone < 200 {
                break;
            }
        }
        let sql = "SELECT (SELECT count(*) FROM pactum.decisions) + (SELECT count(*) FROM pactum.stragglers) \
                   + (SELECT count(*) FROM pactum.undecided)";
        let rows: i64 = watcher.value(sql).await;
        most = most.max(rows);
        // B8: a late inquiry is answered *forgotten*, never abort, and writes nothing (H1).
        let late = [abort(own, gid(2)), commit(own, gid(2), 2)];
        assert_eq!(writer.write(own, &late).await, vec![ProposalResult::Forgotten; 2]);
        assert_eq!(fixture.log.look_up(&[gid(2)]).await.unwrap(), [LookUpResult::Forgotten]);
    }
    assert!(most <= 4, "the straggler of a batch and its listing, and those of the one before: {most} rows");
    assert_eq!(deleted, BATCH * BATCHES - 1, "all but the last straggler");
}

#[tokio::test]
async fn a_straggler_without_a_record_is_not_recovered_for_ever() {
    let (fixture, dead, _) = Fixture::running().await;
    fixture.log.end_incarnation(dead).await.unwrap();
    let nothing = TransactionId { incarnation: dead, gid: gid(1) };
    let update = FinishUpdate { add_stragglers: vec![nothing], ..FinishUpdate::default() };
    fixture.log.record_finished(&update).await.unwrap();
    assert_eq!(fixture.log.unrecovered_incarnations().await.unwrap(), [dead]);
    fixture.log.mark_recovered(dead).await.unwrap();
    assert_eq!(fixture.log.unrecovered_incarnations().await.unwrap(), []);
    fixture.log.raise_floor(gid(1)).await.unwrap();
    fixture.log.delete_below_floor(10).await.unwrap();
    let sql = "SELECT count(*) FROM pactum.stragglers";
    let left: i64 = sqlx::query_scalar(sql).fetch_one(&mut fixture.connection().await).await.unwrap();
    assert_eq!(left, 0);
}

#[tokio::test]
async fn prepare_records_of_the_long_dead_are_dropped_and_those_of_others_kept() {
    let (fixture, dead, _) = Fixture::running().await;
    let (unrecovered, _) = fixture.started().await;
    let (own, _) = fixture.started().await;
    let record = |owner, n: u64, age| UndecidedRecord {
        id: TransactionId { incarnation: owner, gid: gid(n) },
        branches: vec![branch(1)],
        details: Details::default(),
        age,
    };
    let (long, short) = (Duration::from_hours(2), Duration::from_mins(1));
    let records =
        [record(dead, 1, long), record(dead, 2, short), record(unrecovered, 3, long), record(own, 4, long)];
    fixture.log.record_undecided(&records, &[]).await.unwrap();
    fixture.log.end_incarnation(unrecovered).await.unwrap();
    fixture.log.end_incarnation(dead).await.unwrap();
    fixture.log.mark_recovered(dead).await.unwrap();
    let mut watcher = fixture.connection().await;
    let sql = "SELECT gid FROM pactum.undecided ORDER BY gid";
    let left: Vec<uuid::Uuid> = watcher.column(sql).await;
    assert_eq!(left, [2, 3, 4].map(|n| *gid(n).as_uuid()));
    // The row of an unknown owner is deleted as well.
    watcher.run("UPDATE pactum.undecided SET incarnation = gen_random_uuid()").await;
    fixture.log.delete_below_floor(10).await.unwrap();
    let left: Vec<uuid::Uuid> = watcher.column(sql).await;
    assert_eq!(left, [*gid(2).as_uuid()], "young ones are kept for people to see");
}

#[tokio::test]
async fn what_a_recovery_listed_outlives_a_crash_of_the_server_before_its_mark() {
    // Lazy writes do not reach the disk by themselves.
    let (server, fixture) = Fixture::on_own_server(&[("wal_writer_delay", "10s")]).await;
    let (own, mut writer) = fixture.started().await;
    let proposals = [commit(own, gid(1), 1), commit(own, gid(2), 2)];
    assert_eq!(writer.write(own, &proposals).await, [ProposalResult::Won, ProposalResult::Won]);
    drop(writer);
    fixture.log.end_incarnation(own).await.unwrap();
    fixture.log.heartbeat(own).await.unwrap();
    let add_stragglers = proposals.iter().map(|proposal| proposal.record.id).collect();
    let listed = FinishUpdate { add_stragglers, ..FinishUpdate::default() };
    fixture.log.record_finished(&listed).await.unwrap();
    server.kill().unwrap();
    server.restart().unwrap();
    // Another connection noticed the crash. Recovery continues where it was.
    beat(&fixture.log, own).await;
    fixture.log.mark_recovered(own).await.unwrap();
    look_up(&fixture.log, &[gid(1)]).await;
    let left = fixture.log.unfinished_commits(own, None, 10).await.unwrap();
    assert_eq!(
        left.iter().map(|commit| commit.number).collect::<Vec<_>>(),
        [1, 2],
        "nobody else drives them"
    );
}

#[tokio::test]
async fn a_floor_in_the_future_is_set_right_by_the_statement_of_the_manual() {
    const MANUAL: &str = include_str!("../../../docs/operations/operations.md");
    let (fixture, own, _writer) = Fixture::running().await;
    let mut connection = fixture.connection().await;
    let last = "UPDATE pactum.log_state SET floor = 'ffffffff-ffff-ffff-ffff-ffffffffffff'";
    sqlx::query(last).execute(&mut connection).await.unwrap();
    let (_, section) = MANUAL.split_once("### A floor in the future").unwrap();
    let (_, statement) = section.split_once("```sql").unwrap();
    let (statement, _) = statement.split_once(';').unwrap();
    assert_eq!(sqlx::query(statement).execute(&mut connection).await.unwrap().rows_affected(), 1);
    let view = fixture.log.heartbeat(own).await.unwrap();
    let clock = view.clock.duration_since(std::time::UNIX_EPOCH).unwrap();
    assert!(u128::from(view.floor.millis()) <= clock.as_millis(), "{view:?}");
    let again = sqlx::query(statement).execute(&mut connection).await.unwrap();
    assert_eq!(again.rows_affected(), 0, "a floor that is right is left alone");
}

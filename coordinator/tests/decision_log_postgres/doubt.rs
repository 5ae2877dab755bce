//! A log that was restored from a copy (B5), and the locks by which a closing notices a new doubt (H8).

use std::sync::Arc;

use pactum_coordinator::decision_log::{DecisionLog as _, LogEventKind, Release};
use pactum_core::id::Incarnation;
use pactum_core::outcome::{LookUpResult, ProposalResult};
use pactum_log_contract::{abort, commit, gid};
use pactum_postgres_server::Restored;
use pactum_test_kit::{Psql as _, Sql as _};

use crate::decision_log_postgres::fixture::{
    Fixture, HOLD_GID_1, beat, commit_each, look_up, open, results, start_at, write,
};

async fn doubted(fixture: &Fixture) -> Vec<Incarnation> {
    fixture.log.doubts().await.unwrap().into_iter().map(|doubted| doubted.incarnation).collect()
}

/// Only a coordinator that knew a later position can notice it, and it does not vouch for what is missing.
#[tokio::test]
async fn b5_a_copy_on_the_same_timeline_is_noticed_by_its_position() {
    let (server, fixture) = Fixture::on_own_server(&[]).await;
    let (own, mut writer) = fixture.started().await;
    assert_eq!(writer.write(own, &[commit(own, gid(1), 1)]).await, [ProposalResult::Won]);
    let copy = server.copy().unwrap();
    // A restarted server writes some WAL itself. The lost part must be longer to be noticed by its position.
    commit_each(&mut *writer, own, 2..=200).await;
    fixture.log.heartbeat(own).await.unwrap();
    server.restore(&copy, Restored::SameTimeline).unwrap();
    let view = beat(&fixture.log, own).await;
    assert_eq!((view.live, view.doubted), (false, 1), "it misses a decision that was acknowledged");
    assert_eq!(doubted(&fixture).await, [own]);
    let events = fixture.log.status().await.unwrap().events;
    assert_eq!(events[0].kind, LogEventKind::Lost);
    assert!(events[0].detail.contains(&gid(200).to_string()), "{events:?}");
    // Other coordinators are told all existing records, and no guesses.
    let other = open(&fixture.url).await;
    let (closer, mut writer) = start_at(&other, "there").await;
    assert_eq!(writer.write(closer, &[abort(own, gid(200))]).await, [ProposalResult::Doubted]);
    assert!(matches!(look_up(&other, &[gid(1)]).await[..], [LookUpResult::Stands(_)]));
    // It is not vouched for at a later heartbeat either.
    assert_eq!(fixture.log.heartbeat(own).await.unwrap().doubted, 1);
    assert_eq!(other.release(Release::One(own), "told the banks").await.unwrap(), 1);
    assert_eq!(writer.write(closer, &[abort(own, gid(200))]).await, [ProposalResult::Won]);
}

#[tokio::test]
async fn b18_a_restart_or_a_new_address_alone_is_no_copy() {
    let (server, fixture) = Fixture::on_own_server(&[]).await;
    let switches = async |url: &str| open(url).await.status().await.unwrap().switches;
    let by_name = fixture.url.replace("127.0.0.1", "localhost");
    assert_ne!(by_name, fixture.url);
    drop(fixture.log);
    server.restart().unwrap();
    assert_eq!(switches(&fixture.url).await, 0);
    assert_eq!(switches(&by_name).await, 0);
    server.restart().unwrap();
    assert_eq!(switches(&by_name).await, 0, "both addresses are known");

    let copy = server.start_copy().unwrap();
    let url = copy.url("log");
    assert_eq!(futures::join!(switches(&url), switches(&url), switches(&url)), (1, 1, 1));
}

#[tokio::test]
async fn b5_a_restore_is_noticed_by_its_timeline_once_whoever_comes_first() {
    let (server, fixture) = Fixture::on_own_server(&[]).await;
    let (ended, mut writer) = fixture.started().await;
    writer.write(ended, &[commit(ended, gid(1), 1)]).await;
    fixture.log.end_incarnation(ended).await.unwrap();
    let (dead, _) = fixture.started().await;
    let copy = server.copy().unwrap();
    assert_eq!(writer.write(dead, &[commit(dead, gid(2), 1)]).await, [ProposalResult::Won]);
    drop(writer);
    server.restore(&copy, Restored::NewTimeline).unwrap();
    // Four coordinators without earlier knowledge connect at once.
    let come = || open(&fixture.url);
    let (one, two, three, four) = futures::join!(come(), come(), come(), come());
    for log in [&one, &two, &three, &four] {
        let status = log.status().await.unwrap();
        assert_eq!((status.switches, status.absent_doubted), (1, true));
        assert_eq!(status.server.unwrap().timeline, 2);
    }
    let fixture = Fixture { log: Arc::new(one), ..fixture };
    assert_eq!(doubted(&fixture).await, [dead], "the end of the other one stands, so its commits do");
    let (own, mut writer) = fixture.started().await;
    let closings = [abort(dead, gid(2)), abort(ended, gid(3))];
    assert_eq!(writer.write(own, &closings).await, [ProposalResult::Doubted, ProposalResult::Won]);
}

#[tokio::test]
async fn b5_who_finds_all_that_was_acknowledged_vouches_for_itself() {
    let (server, fixture) = Fixture::on_own_server(&[]).await;
    let (own, mut writer) = fixture.started().await;
    commit_each(&mut *writer, own, 1..=3).await;
    // H1: forgotten records do not count as missing.
    let update =
        pactum_coordinator::decision_log::FinishUpdate { mark: Some((own, 3)), ..Default::default() };
    fixture.log.record_finished(&update).await.unwrap();
    fixture.log.raise_floor(gid(3)).await.unwrap();
    assert_eq!(fixture.log.delete_below_floor(10).await.unwrap(), 3);
    let copy = server.copy().unwrap();
    server.restore(&copy, Restored::NewTimeline).unwrap();
    let view = beat(&fixture.log, own).await;
    assert_eq!((view.live, view.doubted), (false, 0));
    let (_, mut writer) = fixture.started().await;
    // Earlier connections are not used any more.
    assert_eq!(writer.write(own, &[abort(own, gid(4))]).await, [ProposalResult::Won]);
    assert_eq!(writer.write(own, &[commit(own, gid(5), 4)]).await, [ProposalResult::Fenced]);
}

#[tokio::test]
async fn h8_putting_an_owner_in_doubt_waits_for_the_closings_that_saw_it_without() {
    let (fixture, owner, _) = Fixture::running().await;
    let (own, writer) = fixture.started().await;
    // As another process. If the writer's own learnt of the doubt first, it would count the answer as lost.
    let log = open(&fixture.url).await;
    let mut stranger = fixture.session_after(HOLD_GID_1).await;
    let closing = write(writer, own, vec![abort(owner, gid(1))]);
    fixture.until_waiting(1).await;
    let doubting = tokio::spawn(async move { log.doubt_all("as a test wants").await });
    fixture.until_waiting(2).await;
    assert!(!doubting.is_finished());
    stranger.run("ROLLBACK").await;
    assert_eq!(results(closing).await, [ProposalResult::Won]);
    doubting.await.unwrap().unwrap();
    assert!(matches!(look_up(&fixture.log, &[gid(1)]).await[..], [LookUpResult::Stands(_)]));
}

#[tokio::test]
async fn h8_a_closing_that_waited_for_a_doubt_writes_nothing() {
    let doubts = [
        "BEGIN; UPDATE pactum.incarnations SET ended_at = now(), doubted = true",
        "BEGIN; UPDATE pactum.log_state SET switches = 1, absent_doubted = true",
    ];
    for (doubt, is_absent) in doubts.into_iter().zip([false, true]) {
        let (fixture, own, writer) = Fixture::running().await;
        let absent = Incarnation::from_uuid(uuid::Uuid::from_u128(0xdead));
        let owner = if is_absent { absent } else { own };
        // With only a row lock: checking the locked row again must be enough.
        let mut operator = fixture.session_after(doubt).await;
        let closing = write(writer, own, vec![abort(owner, gid(1))]);
        fixture.until_waiting(1).await;
        operator.run("COMMIT").await;
        assert_eq!(results(closing).await, [ProposalResult::Doubted], "absent: {is_absent}");
        let rows: i64 = operator.value("SELECT count(*) FROM pactum.decisions").await;
        assert_eq!(rows, 0);
    }
}

/// A commit that was acknowledged before the adoption is still there afterwards, although both ran at once.
#[tokio::test]
async fn h8_no_commit_is_acknowledged_past_a_doubt_and_none_before_it_is_missing() {
    let (fixture, own, mut writer) = Fixture::running().await;
    let committing = tokio::spawn(async move {
        for n in 1.. {
            match &writer.write(own, &[commit(own, gid(n), n)]).await[..] {
                [ProposalResult::Won] => {}
                // The connection's era has ended, or the fence refuses the commit.
                [ProposalResult::Fenced | ProposalResult::Unknown] => return n - 1,
                other => panic!("{other:?}"),
            }
        }
        unreachable!("it ends by the doubt")
    });
    let before = async || look_up(&fixture.log, &[gid(20)]).await;
    while !matches!(before().await[..], [LookUpResult::Stands(_)]) {}
    // As another coordinator would do it.
    open(&fixture.url).await.doubt_all("as a test wants").await.unwrap();
    let seen = fixture.log.unfinished_commits(own, None, u32::MAX).await.unwrap();
    let acknowledged = committing.await.unwrap();
    assert_eq!(seen.len() as u64, acknowledged, "all of them at the doubt, and none later");
    let view = fixture.log.heartbeat(own).await.unwrap();
    assert_eq!((view.live, view.doubted), (false, 0));
}

/// The server and its timeline are the same, and its position is later than before. Only the tables are new.
#[tokio::test]
async fn a_log_restored_from_a_dump_is_in_doubt_for_the_living_and_for_whoever_comes() {
    let (server, fixture) = Fixture::on_own_server(&[]).await;
    let (dead, mut writer) = fixture.started().await;
    assert_eq!(writer.write(dead, &[commit(dead, gid(1), 1)]).await, [ProposalResult::Won]);
    let directory = tempfile::TempDir::new().unwrap();
    let file = directory.path().join("log.sql");
    let run = |program: &str, arguments: &[&str]| {
        let mut command = std::process::Command::new(server.bin().join(program));
        let output = command.arg(&fixture.url).args(arguments).arg("--file").arg(&file).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    run("pg_dump", &["--schema=pactum"]);
    assert_eq!(writer.write(dead, &[commit(dead, gid(2), 2)]).await, [ProposalResult::Won]);
    let (living, _) = fixture.started().await;
    server.sql("log", "DROP SCHEMA pactum CASCADE");
    run("psql", &["--quiet", "--set=ON_ERROR_STOP=1"]);
    // No other coordinator has connected yet, so this one notices at a heartbeat.
    assert!(!beat(&fixture.log, living).await.live);
    let other = open(&fixture.url).await;
    let status = other.status().await.unwrap();
    assert_eq!((status.switches, status.absent_doubted), (1, true));
    assert!(status.events.iter().any(|event| event.detail.contains("restore from a dump")), "{status:?}");
    let (own, mut writer) = start_at(&other, "there").await;
    assert_eq!(writer.write(own, &[abort(dead, gid(2))]).await, [ProposalResult::Doubted]);
}

/// A copy of the server's files, started directly: server, timeline and tables are all the same.
#[tokio::test]
async fn a_commit_that_a_participant_was_told_of_and_the_log_lacks_puts_it_in_doubt_once() {
    let (server, fixture) = Fixture::on_own_server(&[]).await;
    let (dead, mut writer) = fixture.started().await;
    assert_eq!(writer.write(dead, &[commit(dead, gid(1), 1)]).await, [ProposalResult::Won]);
    let copy = server.copy().unwrap();
    let (lost, _) = fixture.started().await;
    let later = [commit(dead, gid(2), 2), commit(lost, gid(3), 1)];
    assert_eq!(writer.write(dead, &later[..1]).await, [ProposalResult::Won]);
    drop((writer, fixture.log));
    server.restore(&copy, Restored::SameTimeline).unwrap();
    // Coordinators without earlier knowledge end the old incarnation, and nothing is in doubt.
    let log = open(&fixture.url).await;
    log.end_incarnation(dead).await.unwrap();
    assert_eq!(log.status().await.unwrap().switches, 0);
    let own = log.start_incarnation("there").await.unwrap();
    let told = [commit(dead, gid(1), 1).record.id];
    assert_eq!(log.hear_committed(&told, "bank-a").await.unwrap(), [], "that one stands");
    let told = later.map(|proposal| proposal.record.id);
    assert_eq!(log.hear_committed(&told, "bank-a").await.unwrap(), told);
    let mut writer = log.open_writer().await.unwrap();
    let closings = [abort(dead, gid(2)), abort(lost, gid(3))];
    assert_eq!(writer.write(own, &closings).await, [ProposalResult::Doubted, ProposalResult::Doubted]);
    let events = log.status().await.unwrap().events;
    assert!(events[0].kind == LogEventKind::Lost && events[0].detail.contains("bank-a"), "{events:?}");
    // After an operator's release, the same report has no effect.
    assert!(log.heartbeat(own).await.unwrap().doubted >= 2);
    log.release(Release::All, "the books were compared").await.unwrap();
    assert_eq!(log.hear_committed(&told, "bank-a").await.unwrap(), []);
    assert_eq!(log.status().await.unwrap().switches, 1);
}

/// Two banks. One was told to commit, and the other one inquires first.
#[tokio::test]
async fn a_commit_that_was_lost_and_closed_with_abort_since_is_missed_too() {
    let (server, fixture) = Fixture::on_own_server(&[]).await;
    let (dead, mut writer) = fixture.started().await;
    let copy = server.copy().unwrap();
    let lost = commit(dead, gid(1), 1);
    assert_eq!(writer.write(dead, std::slice::from_ref(&lost)).await, [ProposalResult::Won]);
    drop((writer, fixture.log));
    server.restore(&copy, Restored::SameTimeline).unwrap();
    let log = open(&fixture.url).await;
    let (own, mut writer) = start_at(&log, "there").await;
    assert_eq!(writer.write(own, &[abort(dead, gid(1))]).await, [ProposalResult::Won], "bank-b asked");
    assert_eq!(log.hear_committed(&[lost.record.id], "bank-a").await.unwrap(), [lost.record.id]);
    let events = log.status().await.unwrap().events;
    assert!(events[0].detail.contains("recorded as aborted, but bank-a received commit"), "{events:?}");
    let mut writer = log.open_writer().await.unwrap();
    assert_eq!(writer.write(own, &[abort(dead, gid(2))]).await, [ProposalResult::Doubted]);
}

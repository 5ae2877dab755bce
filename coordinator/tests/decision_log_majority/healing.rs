//! Servers that get their votes on coordinators of the past.

use pactum_coordinator::decision_log::{DecisionLog as _, FinishUpdate, Proposal};
use pactum_core::id::{Incarnation, TransactionId};
use pactum_core::outcome::{LookUpResult, ProposalResult};
use pactum_log_contract::{abort, commit, gid};
use pactum_timers::majority::{COMPARE_SOON, LATE_ANSWER};

use super::fixture::{ALL, Fixture, PAUSE, look_up, open, settled, write, write_once};
use super::servers::new_databases;

/// Ends `old` as if its process had died, with one commit left to finish, and returns the next incarnation.
pub(super) async fn recovered(fixture: &Fixture, old: Incarnation, left: Option<&Proposal>) -> Incarnation {
    let add_stragglers = left.map(|left| left.record.id).into_iter().collect();
    let mark = left.map(|left| (old, left.number));
    let update = FinishUpdate { mark, add_stragglers, ..FinishUpdate::default() };
    settled(async || fixture.log.end_incarnation(old).await).await;
    settled(async || fixture.log.record_finished(&update).await).await;
    settled(async || fixture.log.mark_recovered(old).await).await;
    fixture.incarnation().await
}

/// Asks a server whether it votes on this coordinator.
fn votes_on(old: Incarnation) -> String {
    format!("SELECT count(*) = 1 FROM pactum.incarnations WHERE id = '{old}' AND NOT doubted")
}

/// Sends heartbeats until every server votes on this coordinator.
pub(super) async fn all_vote_on(fixture: &Fixture, own: Incarnation, old: Incarnation) {
    fixture.heal_until_true(own, ALL, &votes_on(old)).await;
}

/// Otherwise the second loss takes along what the third server has missed.
#[tokio::test]
async fn all_servers_can_be_replaced_one_after_the_other() {
    let (fixture, old) = Fixture::running().await;
    let mut commits: Vec<Proposal> = Vec::new();
    for number in 1..=6_u64 {
        let away = usize::try_from(number % 3).unwrap();
        fixture.away(away).await;
        let committed = commit(old, gid(number), number);
        fixture.wins(old, &committed).await;
        commits.push(committed);
        fixture.rejoin(away, old).await;
    }
    let closed = abort(old, gid(7));
    fixture.wins(old, &closed).await;
    let mut own = recovered(&fixture, old, commits.last()).await;
    for place in 0..3 {
        all_vote_on(&fixture, own, old).await;
        fixture.replace_beside(place, own).await;
        own = recovered(&fixture, own, None).await;
        fixture.whole(own).await;
    }
    all_vote_on(&fixture, own, old).await;
    let ids: Vec<TransactionId> = commits.iter().map(|commit| commit.record.id).collect();
    let expected = commits.iter().map(|commit| LookUpResult::Stands(Box::new(commit.record.clone())));
    for away in 0..3 {
        fixture.away(away).await;
        assert_eq!(look_up(&fixture.log, &ids).await, expected.clone().collect::<Vec<_>>(), "without {away}");
        let next = abort(old, gid(10 + away as u64));
        assert_eq!(
            write(&fixture.log, own, &next).await,
            ProposalResult::Won,
            "what was undecided is aborted"
        );
        let unfinished = settled(async || fixture.log.unfinished_commits(old, None, 10).await).await;
        let numbers: Vec<u64> = unfinished.iter().map(|commit| commit.number).collect();
        assert_eq!(numbers, [6], "only what was left is carried out again");
        fixture.rejoin(away, own).await;
    }
    assert!(matches!(write(&fixture.log, own, &closed).await, ProposalResult::Won | ProposalResult::Lost(_)));
    assert_eq!(settled(async || fixture.log.doubts().await).await, []);
}

/// A commit that is written again is listed as unfinished for a moment.
#[tokio::test]
async fn a_slow_server_does_not_make_a_finished_commit_unfinished() {
    let (fixture, old) = Fixture::running().await;
    fixture.whole(old).await;
    let commits = [1, 2].map(|number| commit(old, gid(number), number));
    for committed in &commits {
        fixture.wins(old, committed).await;
    }
    // A write returns at a majority. A slower server would refuse it once its coordinator has ended.
    fixture.beat_until_true(old, ALL, "SELECT count(*) = 2 FROM pactum.decisions").await;
    let own = recovered(&fixture, old, commits.last()).await;
    fixture.sql(1, "DELETE FROM pactum.decisions WHERE number = 1").await;
    fixture.sql(
        2,
        "CREATE FUNCTION slowly() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(1); RETURN old; END';
         CREATE TRIGGER slowly BEFORE DELETE ON pactum.stragglers FOR EACH ROW EXECUTE FUNCTION slowly()",
    ).await;
    fixture.replace_beside(0, own).await;
    let own = recovered(&fixture, own, None).await;
    fixture.whole(own).await;
    LATE_ANSWER.set(PAUSE);
    all_vote_on(&fixture, own, old).await;
    assert_eq!(fixture.sql(0, "SELECT gid FROM pactum.stragglers").await, gid(2).to_string());
}

/// A coordinator may start while a server is away, and end before it is back.
#[tokio::test]
async fn a_server_that_never_heard_of_a_coordinator_votes_on_it_later() {
    let (fixture, old) = Fixture::running_without(2).await;
    let committed = commit(old, gid(1), 1);
    fixture.wins(old, &committed).await;
    // Its own process would still send its start to that server.
    let fixture = fixture.reopened().await;
    let own = recovered(&fixture, old, None).await;
    fixture.rejoin(2, own).await;
    all_vote_on(&fixture, own, old).await;
    fixture.replace_beside(0, own).await;
    let own = fixture.incarnation_on_all().await;
    let found = look_up(&fixture.log, &[committed.record.id]).await;
    assert_eq!(found, [LookUpResult::Stands(Box::new(committed.record))]);
    fixture.wins(own, &abort(old, gid(2))).await;
}

/// Old decisions must not be kept for ever because one server has missed the end of their coordinator.
#[tokio::test]
async fn a_server_that_missed_a_recovery_lets_the_log_forget() {
    let (fixture, old) = Fixture::running().await;
    for number in 1..=2 {
        fixture.wins(old, &commit(old, gid(number), number)).await;
    }
    fixture.away(2).await;
    let own = recovered(&fixture, old, None).await;
    fixture.rejoin(2, own).await;
    // The next heartbeats find that it still has the old one as live.
    settled(async || fixture.log.end_incarnation(old).await).await;
    let recovered = format!("SELECT recovered_at IS NOT NULL FROM pactum.incarnations WHERE id = '{old}'");
    fixture.heal_until_true(own, &[2], &recovered).await;
    assert_eq!(settled(async || fixture.log.raise_floor(gid(2)).await).await, gid(2));
    let found = look_up(&fixture.log, &[TransactionId { incarnation: old, gid: gid(1) }]).await;
    assert_eq!(found, [LookUpResult::Forgotten]);
}

/// A server that was left out may still run, and some coordinator may still use it. Its vote must not count any more.
#[tokio::test]
async fn a_server_that_was_left_out_decides_nothing_with_one_of_the_others() {
    let before = Fixture::new().await;
    let old = before.incarnation().await;
    let alone = commit(old, gid(1), 1);
    before.wins(old, &alone).await;
    before.beat_until_true(old, ALL, "SELECT count(*) = 1 FROM pactum.decisions").await;
    // As if it had reached the first server only, and nobody had been told.
    for place in 1..3 {
        before.sql(place, "DELETE FROM pactum.decisions").await;
    }
    // Another server takes its place.
    let (other, others) = new_databases();
    let urls = [others[0].clone(), before.urls[1].clone(), before.urls[2].clone()];
    let now = Fixture::open(&other, &urls).await;
    let own = recovered(&now, old, None).await;
    now.heal_until_true(own, &[0], &votes_on(old)).await;

    before.away(2).await;
    let closing = abort(old, gid(1));
    assert_eq!(write_once(&before.log, own, &closing).await, ProposalResult::Unknown);
    before.back(2).await;
    now.wins(own, &closing).await;
}

/// A log of the version before keeps all that it has. While one of its coordinators runs, no server gets a vote.
#[tokio::test]
async fn a_log_from_before_this_rule_is_upgraded() {
    let (dead, old) = Fixture::running_without(2).await;
    let committed = commit(old, gid(1), 1);
    dead.wins(old, &committed).await;
    settled(async || dead.log.end_incarnation(old).await).await;
    dead.back(2).await;
    let before = dead.reopened().await;
    let running = before.incarnation().await;
    for place in 0..3 {
        let undo = "DELETE FROM pactum.migrations WHERE version = 6;
            ALTER TABLE pactum.progress DROP binds_votes; ALTER TABLE pactum.incarnations DROP voters";
        before.sql(place, undo).await;
    }

    let now = before.reopened().await;
    settled(async || now.log.mark_recovered(old).await).await;
    let own = now.incarnation_on_all().await;
    COMPARE_SOON.set(PAUSE);
    for _ in 0..50 {
        now.log.heartbeat(own).await.unwrap();
        tokio::time::sleep(PAUSE).await;
    }
    assert_eq!(now.sql(2, &votes_on(old)).await, "f");
    // Operators see it, from a coordinator and from a command without heartbeats.
    let command = open(&now.urls).await.unwrap();
    command.status().await.unwrap();
    for log in [&*now.log, &command] {
        assert_eq!(log.servers().iter().map(|server| server.without_vote).collect::<Vec<_>>(), [0, 0, 1]);
    }
    settled(async || now.log.end_incarnation(running).await).await;
    all_vote_on(&now, own, old).await;
    let found = look_up(&now.log, &[committed.record.id]).await;
    assert_eq!(found, [LookUpResult::Stands(Box::new(committed.record))]);
}

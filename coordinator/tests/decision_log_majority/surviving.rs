//! Two of three servers have lost their data, and the third one has a commit.

use pactum_coordinator::decision_log::{DecisionLog as _, FinishUpdate, HeuristicRecord, Proposal, Release};
use pactum_core::id::Incarnation;
use pactum_core::outcome::{HeuristicOutcome, LookUpResult, ProposalResult};
use pactum_log_contract::{abort, branch, commit, gid};
use pactum_timers::majority::STRANGER_SILENT;

use super::fixture::{ALL, Fixture, PAUSE, holds, look_up, settled, write};

/// A log in which every server has these many commits of one coordinator.
async fn committed(count: u64) -> (Fixture, Incarnation, Vec<Proposal>) {
    let fixture = Fixture::new().await;
    let (old, mut writer) = fixture.started().await;
    let commits: Vec<Proposal> = (1..=count).map(|number| commit(old, gid(number), number)).collect();
    assert_eq!(writer.write(old, &commits).await, vec![ProposalResult::Won; commits.len()]);
    fixture.beat_until_true(old, ALL, &format!("SELECT count(*) = {count} FROM pactum.decisions")).await;
    (fixture, old, commits)
}

/// A commit has reached the third server only. That one is away, and the others have aborted the transaction.
async fn aborted_without_the_third() -> (Fixture, Incarnation, Proposal) {
    let (fixture, old, _) = committed(1).await;
    for place in 0..2 {
        fixture.sql(place, "DELETE FROM pactum.decisions").await;
    }
    fixture.away(2).await;
    let closed = abort(old, gid(1));
    fixture.wins(old, &closed).await;
    (fixture, old, closed)
}

/// Replaces the first two servers, and starts another coordinator.
async fn lose_two(fixture: Fixture) -> (Fixture, Incarnation) {
    fixture.replace(0).await;
    fixture.replace(1).await;
    // The old coordinator sends no more heartbeats.
    STRANGER_SILENT.set(PAUSE);
    let fixture = fixture.reopened().await;
    let own = settled(async || fixture.log.start_incarnation("here").await).await;
    fixture.whole(own).await;
    (fixture, own)
}

fn lost_to(proposal: &Proposal) -> ProposalResult {
    ProposalResult::Lost(Box::new(proposal.record.clone()))
}

#[tokio::test]
async fn a_release_keeps_the_commits_that_survive() {
    // More than are copied at once. The first one lies below the floor, and only the last one is unfinished.
    let (fixture, old, commits) = committed(1003).await;
    let update = FinishUpdate { mark: Some((old, 1002)), ..FinishUpdate::default() };
    fixture.log.record_finished(&update).await.unwrap();
    fixture.beat_until_true(old, ALL, "SELECT finished_through = 1002 FROM pactum.progress").await;
    assert_eq!(fixture.log.raise_floor(gid(1)).await.unwrap(), gid(1));
    fixture.sql(2, "DELETE FROM pactum.decisions WHERE number = 1").await;
    let (fixture, own) = lose_two(fixture).await;
    let close = async |number| write(&fixture.log, own, &abort(old, gid(number))).await;
    assert_eq!(close(1003).await, ProposalResult::Doubted);

    assert_eq!(fixture.log.release(Release::One(old), "two were lost").await.unwrap(), 1);
    fixture.away(2).await;
    assert_eq!(close(1003).await, lost_to(&commits[1002]));
    assert_eq!(close(2).await, lost_to(&commits[1]));
    assert_eq!(close(1).await, ProposalResult::Forgotten);
    assert_eq!(close(1004).await, ProposalResult::Won, "no server has a commit of this one");
    let left = settled(async || fixture.log.unfinished_commits(old, None, 10).await).await;
    assert_eq!(left.iter().map(|commit| commit.number).collect::<Vec<_>>(), [1003]);
}

#[tokio::test]
async fn nothing_is_released_while_a_server_is_away() {
    let (fixture, old, _) = committed(1).await;
    let (fixture, own) = lose_two(fixture).await;
    fixture.away(2).await;
    let refused = fixture.log.release(Release::One(old), "two were lost").await.unwrap_err().to_string();
    assert!(refused.contains("a release needs every server"), "{refused}");
    assert_eq!(write(&fixture.log, own, &abort(old, gid(1))).await, ProposalResult::Doubted);
}

/// The new servers never hear of it by a takeover.
#[tokio::test]
async fn a_coordinator_that_had_ended_before_the_loss_is_in_doubt_too() {
    let (fixture, old, commits) = committed(1).await;
    fixture.log.end_incarnation(old).await.unwrap();
    let (fixture, own) = lose_two(fixture).await;
    fixture
        .heal_until_true(
            own,
            ALL,
            &format!("SELECT count(*) = 1 FROM pactum.incarnations WHERE id = '{old}'"),
        )
        .await;
    assert_eq!(fixture.log.release(Release::All, "two were lost").await.unwrap(), 1);
    let found = look_up(&fixture.log, &[commits[0].record.id]).await;
    assert_eq!(found, [LookUpResult::Stands(Box::new(commits[0].record.clone()))]);
}

#[tokio::test]
async fn a_commit_that_lost_against_an_abort_does_not_come_back() {
    let (fixture, old, closed) = aborted_without_the_third().await;
    fixture.back(2).await;
    fixture.sql(0, "DELETE FROM pactum.decisions").await;
    settled(async || fixture.log.doubt_all("restored").await).await;

    settled(async || fixture.log.release(Release::All, "compared").await).await;
    fixture.away(1).await;
    assert_eq!(write(&fixture.log, old, &closed).await, lost_to(&closed));
}

/// An earlier version releases without copying. By then the surviving server has promised a ballot in vain.
#[tokio::test]
async fn a_closing_does_not_pass_over_a_commit_that_it_sees() {
    let (fixture, old, commits) = committed(1).await;
    let (fixture, own) = lose_two(fixture).await;
    fixture.sql(2, "UPDATE pactum.decisions SET promised = 1").await;
    let release = format!(
        "INSERT INTO pactum.incarnations (id, address, ended_at) VALUES ('{old}', '', now()) \
         ON CONFLICT (id) DO UPDATE SET doubted = false"
    );
    for place in 0..2 {
        fixture.sql(place, &release).await;
    }
    assert_eq!(write(&fixture.log, own, &abort(old, gid(1))).await, lost_to(&commits[0]));
}

#[tokio::test]
async fn a_release_keeps_an_abort_that_survives() {
    let (fixture, old, _) = committed(1).await;
    let closed = abort(old, gid(2));
    fixture.wins(old, &closed).await;
    fixture.beat_until_true(old, ALL, "SELECT count(*) = 1 FROM pactum.decisions WHERE ballot > 0").await;
    let (fixture, _) = lose_two(fixture).await;
    assert_eq!(fixture.log.release(Release::All, "two were lost").await.unwrap(), 1);
    fixture.away(2).await;
    let found = look_up(&fixture.log, &[closed.record.id]).await;
    assert_eq!(found, [LookUpResult::Stands(Box::new(closed.record))]);
}

/// Otherwise it would count as finished, and a release would make it the decision without naming it.
#[tokio::test]
async fn a_commit_that_lost_is_replaced_when_its_coordinator_is_recovered() {
    for is_back_in_time in [true, false] {
        let (fixture, old, closed) = aborted_without_the_third().await;
        if is_back_in_time {
            fixture.rejoin(2, old).await;
        }
        settled(async || fixture.log.end_incarnation(old).await).await;
        if is_back_in_time {
            assert_eq!(fixture.log.unfinished_commits(old, None, 10).await.unwrap(), []);
            assert_eq!(fixture.sql(2, "SELECT decision FROM pactum.decisions").await, "abort");
        }
        settled(async || fixture.log.mark_recovered(old).await).await;
        fixture.back(2).await;
        // As a coordinator does, which sees a heartbeat stand still on that server.
        settled(async || {
            fixture.log.end_incarnation(old).await?;
            holds(fixture.sql(2, "SELECT ended_at IS NOT NULL FROM pactum.incarnations").await == "t")
        })
        .await;
        let own = settled(async || fixture.log.start_incarnation("here").await).await;
        let is_recovered =
            format!("SELECT recovered_at IS NOT NULL FROM pactum.incarnations WHERE id = '{old}'");
        fixture.heal_until_true(own, ALL, &is_recovered).await;

        let (fixture, own) = lose_two(fixture).await;
        fixture.log.release(Release::One(old), "two were lost").await.unwrap();
        assert_eq!(write(&fixture.log, own, &closed).await, lost_to(&closed), "{is_back_in_time}");
    }
}

#[tokio::test]
async fn a_heuristic_outcome_that_survives_is_shown_before_and_after_a_release() {
    let (fixture, old, commits) = committed(1).await;
    let outcome =
        HeuristicRecord { id: commits[0].record.id, branch: branch(1), outcome: HeuristicOutcome::Aborted };
    fixture.log.record_heuristics(std::slice::from_ref(&outcome)).await.unwrap();
    fixture.beat_until_true(old, ALL, "SELECT count(*) = 1 FROM pactum.heuristics").await;
    let (fixture, _) = lose_two(fixture).await;
    let listed = async || {
        let listed = settled(async || fixture.log.list_heuristics(None, 10).await).await;
        listed.into_iter().map(|stored| stored.record).collect::<Vec<_>>()
    };
    assert_eq!(listed().await, std::slice::from_ref(&outcome));
    fixture.log.release(Release::All, "two were lost").await.unwrap();
    fixture.away(2).await;
    assert_eq!(listed().await, [outcome]);
}

/// Its branches may be prepared all the same.
#[tokio::test]
async fn a_release_of_all_includes_a_coordinator_without_commits() {
    let (fixture, old, _) = committed(0).await;
    fixture.log.end_incarnation(old).await.unwrap();
    let (fixture, own) = lose_two(fixture).await;
    assert_eq!(fixture.log.release(Release::All, "two were lost").await.unwrap(), 1);
    fixture.wins(own, &abort(old, gid(1))).await;
}

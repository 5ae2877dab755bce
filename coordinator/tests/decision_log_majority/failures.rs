//! Servers that are away, that come back, and that were replaced.

use pactum_coordinator::decision_log::{DecisionLog as _, FinishUpdate};
use pactum_core::id::TransactionId;
use pactum_core::outcome::{Decision, LookUpResult, ProposalResult};
use pactum_log_contract::{abort, commit, gid};
use pactum_timers::majority::LATE_ANSWER;

use super::fixture::{Fixture, PAUSE, holds, look_up, settled, write, write_once};

#[tokio::test]
async fn any_one_server_may_be_away() {
    let (fixture, own) = Fixture::running().await;
    for place in 0..3_u64 {
        fixture.away(usize::try_from(place).unwrap()).await;
        let (committed, closed) =
            (commit(own, gid(2 * place + 1), place + 1), abort(own, gid(2 * place + 2)));
        fixture.wins(own, &committed).await;
        fixture.wins(own, &closed).await;
        assert!(fixture.beat_until(own, |_| true).await.live);
        fixture.rejoin(usize::try_from(place).unwrap(), own).await;
    }
    let ids: Vec<_> = (1..=6).map(|number| TransactionId { incarnation: own, gid: gid(number) }).collect();
    for (found, place) in look_up(&fixture.log, &ids).await.into_iter().zip(0..) {
        let expected = if place % 2 == 0 { Decision::Commit } else { Decision::Abort };
        assert!(matches!(found, LookUpResult::Stands(record) if record.decision == expected), "{place}");
    }
}

/// The other tests wait for every answer.
#[tokio::test]
async fn a_majority_goes_on_without_a_server_that_hangs() {
    let fixture = Fixture::new().await;
    let (own, mut writer) = fixture.started().await;
    LATE_ANSWER.set(PAUSE);
    // A prepared transaction keeps its lock without a session.
    fixture.sql(2, "BEGIN; LOCK TABLE pactum.decisions; PREPARE TRANSACTION 'hangs'").await;
    let batch = [commit(own, gid(1), 1), abort(own, gid(2))];
    assert_eq!(writer.write(own, &batch).await, vec![ProposalResult::Won; 2]);
    let found = fixture.log.look_up(&[gid(1), gid(2)]).await.unwrap();
    assert_eq!(found, batch.map(|proposal| LookUpResult::Stands(Box::new(proposal.record))));
    assert_eq!(fixture.log.servers()[2].down_since, None, "no call has waited until its statement failed");

    fixture.sql(2, "ROLLBACK PREPARED 'hangs'").await;
    let has_the_commit = "SELECT count(*) = 1 FROM pactum.decisions WHERE decision = 'commit'";
    fixture.beat_until_true(own, &[2], has_the_commit).await;
}

/// A server that was away when an incarnation started gets its start later, and then its vote counts.
#[tokio::test]
async fn a_server_hears_later_of_an_incarnation_that_started_without_it() {
    let (fixture, own) = Fixture::running_without(2).await;
    fixture.rejoin(2, own).await;
    fixture.away(0).await;
    fixture.wins(own, &commit(own, gid(1), 1)).await;
}

/// Law 1: whatever became of a commit that reached one server only, everybody is told the same.
#[tokio::test]
async fn a_commit_on_one_server_is_settled_for_good() {
    let (fixture, dead) = Fixture::running().await;
    let alone = commit(dead, gid(1), 1);
    fixture.away(1).await;
    fixture.wins(dead, &alone).await;
    // The third server loses the row, as if the insert had never reached it.
    fixture.sql(2, "DELETE FROM pactum.decisions").await;
    fixture.back(1).await;
    fixture.away(2).await;
    let found = look_up(&fixture.log, &[alone.record.id]).await;
    assert_eq!(
        found,
        [LookUpResult::Stands(Box::new(alone.record.clone()))],
        "one of the two that answer has it"
    );
    fixture.back(2).await;
    fixture.away(0).await;
    let own = fixture.incarnation().await;
    let result = write(&fixture.log, own, &abort(dead, gid(1))).await;
    assert_eq!(result, ProposalResult::Lost(Box::new(alone.record)), "it was written to the others");
}

/// Rule 7: what a majority has committed is found, whichever server is away, and what is finished is not driven again.
#[tokio::test]
async fn a_recovery_finds_all_commits_without_any_one_server() {
    let (fixture, dead) = Fixture::running().await;
    for number in 1..=6_u64 {
        let away = usize::try_from(number % 3).unwrap();
        fixture.away(away).await;
        fixture.wins(dead, &commit(dead, gid(number), number)).await;
        fixture.rejoin(away, dead).await;
    }
    fixture.away(0).await;
    let update = FinishUpdate { mark: Some((dead, 2)), ..FinishUpdate::default() };
    settled(async || fixture.log.record_finished(&update).await).await;
    settled(async || fixture.log.end_incarnation(dead).await).await;
    fixture.back(0).await;
    let own = fixture.incarnation().await;
    // The first server gets the mark that it has missed.
    fixture
        .beat_until_true(own, &[0], "SELECT count(*) = 1 FROM pactum.progress WHERE finished_through = 2")
        .await;
    assert_eq!(fixture.log.unrecovered_incarnations().await.unwrap(), [dead]);
    for away in 0..3 {
        fixture.away(away).await;
        let mut numbers = Vec::new();
        while let page =
            settled(async || fixture.log.unfinished_commits(dead, numbers.last().copied(), 2).await).await
            && !page.is_empty()
        {
            numbers.extend(page.iter().map(|commit| commit.number));
        }
        assert_eq!(numbers, [3, 4, 5, 6], "without server {away}");
        fixture.back(away).await;
        fixture.beat_until(own, |_| fixture.log.servers()[away].down_since.is_none()).await;
    }
}

/// Rule 4: a new server joins by itself, and has no vote on the transactions before it.
#[tokio::test]
async fn an_empty_server_joins_and_does_not_speak_for_the_old_one() {
    let (fixture, old) = Fixture::running().await;
    fixture.wins(old, &commit(old, gid(1), 1)).await;
    fixture.replace(2).await;
    // The coordinator takes a new incarnation, which all servers vote on.
    fixture.beat_until(old, |view| !view.live).await;
    let own = fixture.incarnation_on_all().await;
    fixture.wins(own, &commit(own, gid(2), 1)).await;
    fixture.away(0).await;
    let committed = commit(old, gid(1), 1);
    fixture.wins(own, &commit(own, gid(3), 2)).await;
    // Only one server that answers knows the old incarnation, and one is not enough to say that nothing was decided.
    assert_eq!(write_once(&fixture.log, own, &abort(old, gid(4))).await, ProposalResult::Unknown);
    fixture.rejoin(0, own).await;
    fixture.wins(own, &abort(old, gid(4))).await;
    let found = write(&fixture.log, own, &abort(old, gid(1))).await;
    assert_eq!(found, ProposalResult::Lost(Box::new(committed.record)));
}

/// One server may have lost its promises although the others have not, so those that had ended are in doubt as well.
#[tokio::test]
async fn if_all_servers_went_back_nobody_is_closed_before_a_release() {
    let (fixture, ended) = Fixture::running().await;
    fixture.log.end_incarnation(ended).await.unwrap();
    fixture.log.doubt_all("restored from last night's copies").await.unwrap();
    let own = fixture.incarnation().await;
    assert_eq!(write(&fixture.log, own, &abort(ended, gid(1))).await, ProposalResult::Doubted);
    let release = pactum_coordinator::decision_log::Release::All;
    assert_eq!(fixture.log.release(release, "compared with the banks").await.unwrap(), 1);
    fixture.wins(own, &abort(ended, gid(1))).await;
}

/// A lost decision may have been carried out in one database only, so no snapshot can be trusted.
#[tokio::test]
async fn a_log_is_held_only_if_a_majority_is_not_in_doubt() {
    let (fixture, own) = Fixture::running().await;
    fixture.whole(own).await;
    let doubt = "UPDATE pactum.incarnations SET doubted = true, ended_at = now()";
    let hold = async || {
        fixture.log.hold().await?.end().await;
        Ok(())
    };
    fixture.sql(0, doubt).await;
    settled(hold).await;
    fixture.sql(1, doubt).await;
    settled(async || holds(hold().await.is_err_and(|error| error.to_string().contains("back in time"))))
        .await;
    fixture.away(1).await;
    settled(async || {
        holds(hold().await.is_err_and(|error| format!("{error:?}").contains("another does not")))
    })
    .await;
}

/// A lost disk and another server that is away leave one vote. That is too little to say that there is no record.
#[tokio::test]
async fn a_replaced_server_does_not_deny_a_commit() {
    let (fixture, old) = Fixture::running().await;
    fixture.away(2).await;
    let committed = commit(old, gid(1), 1);
    fixture.wins(old, &committed).await;
    fixture.rejoin(2, old).await;
    fixture.replace_beside(0, old).await;
    let own = fixture.incarnation_on_all().await;
    fixture.away(1).await;
    let found = settled(async || fixture.log.look_up_owned(&[committed.record.id]).await).await;
    assert_eq!(found, [LookUpResult::Unknown]);
    fixture.rejoin(1, own).await;
    // It was on one server only, so it has to be written to another one first.
    let found = look_up(&fixture.log, &[committed.record.id]).await;
    assert_eq!(found, [LookUpResult::Stands(Box::new(committed.record.clone()))]);
}

/// Participants name their last commits when they attach. A lost disk can take a commit that was on two servers only.
#[tokio::test]
async fn a_commit_that_a_replaced_server_took_along_stops_nothing_else() {
    let (dead, old) = Fixture::running_without(2).await;
    let lost = commit(old, gid(1), 1);
    dead.wins(old, &lost).await;

    let fixture = dead.reopened().await;
    settled(async || fixture.log.end_incarnation(old).await).await;
    fixture.back(2).await;
    let own = fixture.incarnation_on_all().await;
    fixture.replace_beside(0, own).await;
    let own = fixture.incarnation_on_all().await;

    let recover = async || fixture.log.unfinished_commits(old, None, 10).await;
    assert_eq!(settled(recover).await, [], "the recovery leaves it to an operator");
    assert_eq!(fixture.sql(1, "SELECT count(*) FROM pactum.stragglers").await, "1", "and keeps its record");
    let hear = async |id| settled(async || fixture.log.hear_committed(&[id], "bank-a").await).await;
    assert_eq!(hear(lost.record.id).await, []);
    assert!(fixture.log.heartbeat(own).await.unwrap().live);
    // One that all servers would know of is missing for certain.
    let never = commit(own, gid(2), 1).record.id;
    assert_eq!(hear(never).await, [never]);
}

/// A server that hears of an incarnation late votes on it like the others.
#[tokio::test]
async fn a_transaction_can_be_closed_with_a_server_that_heard_late_of_its_owner() {
    let (dead, old) = Fixture::running_without(2).await;
    dead.rejoin(2, old).await;

    let fixture = dead.reopened().await;
    fixture.replace(0).await;
    settled(async || fixture.log.end_incarnation(old).await).await;
    let own = fixture.incarnation().await;
    fixture.wins(own, &abort(old, gid(1))).await;
}

/// A coordinator that starts while too few servers answer is known to one of them. It has decided nothing.
#[tokio::test]
async fn a_start_that_failed_leaves_no_doubt() {
    let (fixture, old) = Fixture::running().await;
    fixture.away(1).await;
    fixture.away(2).await;
    assert!(fixture.log.start_incarnation("here").await.is_err());
    fixture.back(1).await;
    fixture.rejoin(2, old).await;
    assert_eq!(fixture.sql(0, "SELECT count(*) FROM pactum.incarnations WHERE ended_at IS NULL").await, "1");
    assert_eq!(settled(async || fixture.log.doubts().await).await, []);
}

/// Reads succeed on it all the time.
#[tokio::test]
async fn a_server_that_refuses_decisions_is_down_until_it_has_written() {
    let fixture = Fixture::new().await;
    let (own, mut writer) = fixture.started().await;
    fixture.whole(own).await;
    let refuse = |code: &str, rows: &str| {
        format!(
            "CREATE OR REPLACE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS \
             $$ BEGIN RAISE 'no room' USING ERRCODE = '{code}'; END $$;
             CREATE TRIGGER refuse BEFORE INSERT ON pactum.decisions FOR EACH ROW WHEN ({rows}) EXECUTE FUNCTION refuse()"
        )
    };
    let is_down = |place: usize| fixture.log.servers()[place].problem.contains("no room");
    let mut number = 0;
    // On a full disk the small trial write of a new connection may still succeed.
    for (place, code, rows) in [(0, "read_only_sql_transaction", "true"), (1, "disk_full", "new.number > 0")]
    {
        fixture.sql(place, &refuse(code, rows)).await;
        settled(async || {
            number += 1;
            writer.write(own, &[commit(own, gid(number), number)]).await;
            holds(is_down(place))
        })
        .await;
        for _ in 0..10 {
            fixture.log.heartbeat(own).await.unwrap();
            assert!(is_down(place), "{code}: {:?}", fixture.log.servers());
        }
        if place == 0 {
            fixture.sql(place, "DROP TRIGGER refuse ON pactum.decisions").await;
            fixture.whole(own).await;
        }
    }
}

//! What the log keeps besides commits: aborts, heuristic outcomes, the audit and releases.

use pactum_coordinator::decision_log::audit::verify;
use pactum_coordinator::decision_log::{
    AuditKind, AuditPage, DecisionLog as _, HeuristicRecord, ListPage, LogEventKind, Release,
};
use pactum_core::id::{Incarnation, TransactionId};
use pactum_core::outcome::{HeuristicOutcome, LookUpResult};
use pactum_log_contract::{abort, beginning, branch, end, gid};
use pactum_test_kit::assert_fails;
use pactum_timers::majority::LATE_ANSWER;

use super::fixture::{Fixture, PAUSE, look_up, settled};
use super::healing::{all_vote_on, recovered};

fn outcome(incarnation: Incarnation, number: u64, outcome: HeuristicOutcome) -> HeuristicRecord {
    HeuristicRecord { id: TransactionId { incarnation, gid: gid(number) }, branch: branch(1), outcome }
}

async fn listed(fixture: &Fixture) -> Vec<HeuristicRecord> {
    let listed = settled(async || fixture.log.list_heuristics(None, 10).await).await;
    listed.into_iter().rev().map(|stored| stored.record).collect()
}

/// Replaces a server, and waits until it votes on `old`. Returns the next incarnation.
async fn replace(fixture: &Fixture, place: usize, own: Incarnation, old: Incarnation) -> Incarnation {
    fixture.replace_beside(place, own).await;
    let own = recovered(fixture, own, None).await;
    fixture.whole(own).await;
    all_vote_on(fixture, own, old).await;
    own
}

/// Each server has missed some of it.
#[tokio::test]
async fn all_records_outlive_the_servers() {
    let (fixture, old) = Fixture::running().await;
    fixture.whole(old).await;
    settled(async || fixture.log.doubt_all("restored").await).await;
    settled(async || fixture.log.release(Release::All, "compared").await).await;
    let old = fixture.incarnation().await;
    let (mut aborts, mut outcomes, mut entries) = (Vec::new(), Vec::new(), Vec::new());
    for (away, number) in (0..3).zip(1..) {
        fixture.whole(old).await;
        fixture.away(away).await;
        aborts.push(abort(old, gid(number)));
        fixture.wins(old, &aborts[away]).await;
        outcomes.push(outcome(old, number, HeuristicOutcome::Committed));
        settled(async || fixture.log.record_heuristics(&outcomes[away..]).await).await;
        entries.push(settled(async || fixture.log.append_audit(&beginning(Some(old), "it")).await).await);
        fixture.back(away).await;
    }
    fixture.whole(old).await;
    // As if it had not been copied since.
    fixture.sql(0, &format!("DELETE FROM pactum.heuristics WHERE gid = '{}'", gid(1))).await;
    let mut own = recovered(&fixture, old, None).await;
    for place in [1, 2, 0] {
        own = replace(&fixture, place, own, old).await;
        assert_eq!(listed(&fixture).await, outcomes, "after {place}");
    }

    let audit = settled(async || fixture.log.whole_audit(0, 100).await).await;
    assert!(verify(audit.iter(), None).is_ok(), "{audit:?}");
    assert!(entries.iter().all(|entry| audit.contains(entry)), "{audit:?}");
    assert_eq!(settled(async || fixture.log.unended_audits().await).await, audit);
    let mut chains: Vec<u64> = Vec::new();
    for place in [1, 2, 0] {
        chains.push(fixture.sql(place, "SELECT audit_from FROM pactum.log_state").await.parse().unwrap());
    }
    assert!(chains.is_sorted(), "the entries of a new server are listed as the newest");
    let ids: Vec<TransactionId> = aborts.iter().map(|abort| abort.record.id).collect();
    let stand: Vec<_> =
        aborts.into_iter().map(|abort| LookUpResult::Stands(Box::new(abort.record))).collect();
    assert_eq!(look_up(&fixture.log, &ids).await, stand);
    let events = settled(async || fixture.log.status().await).await.events;
    assert!(events.iter().any(|event| event.kind == LogEventKind::Released && event.detail == "compared"));
}

#[tokio::test]
async fn the_audit_is_read_whole_or_not_at_all() {
    let fixture = Fixture::new().await;
    let begun = fixture.log.append_audit(&beginning(None, "it")).await.unwrap();
    fixture.away(0).await;
    let ended = settled(async || fixture.log.append_audit(&end(&begun, AuditKind::Done)).await).await;
    assert_fails(fixture.log.whole_audit(0, 10).await, "the whole audit needs every server");
    let newest = fixture.log.audit(AuditPage::Before(None), 10).await.unwrap();
    assert_eq!(newest, [ended.clone(), begun.clone()], "a majority has each entry");
    fixture.back(0).await;
    assert_eq!(settled(async || fixture.log.whole_audit(0, 10).await).await, [begun, ended]);

    // The owner of one server changes its copy.
    fixture.sql(
        2,
        "ALTER TABLE pactum.audit_copies DISABLE TRIGGER ALL; UPDATE pactum.audit_copies SET who = 'another'",
    ).await;
    assert!(verify(fixture.log.whole_audit(0, 10).await.unwrap().iter(), None).is_err());
}

#[tokio::test]
async fn a_server_that_lost_the_end_of_its_chain_gives_no_number_twice() {
    let fixture = Fixture::new().await;
    for target in ["one", "two", "three"] {
        fixture.log.append_audit(&beginning(None, target)).await.unwrap();
    }
    fixture.sql(0, "ALTER TABLE pactum.audit DISABLE TRIGGER audit_is_only_added_to; DELETE FROM pactum.audit WHERE number > 1").await;
    assert_eq!(fixture.log.append_audit(&beginning(None, "four")).await.unwrap().number, 4);
    let audit = fixture.log.whole_audit(0, 10).await.unwrap();
    assert_eq!((audit.len(), verify(audit.iter(), None)), (4, Ok(())));
}

#[tokio::test]
async fn an_outcome_that_one_server_missed_the_dismissal_of_stays_dismissed() {
    let (fixture, own) = Fixture::running().await;
    fixture.whole(own).await;
    fixture.wins(own, &abort(own, gid(1))).await;
    fixture.log.record_heuristics(&[outcome(own, 1, HeuristicOutcome::Committed)]).await.unwrap();
    fixture.away(0).await;
    settled(async || fixture.log.forget_heuristics(gid(1)).await).await;
    fixture.rejoin(0, own).await;
    assert_eq!(listed(&fixture).await, []);
    let page = ListPage { limit: 10, ..ListPage::default() };
    assert_eq!(settled(async || fixture.log.list(&page).await).await[0].heuristics, []);
}

#[tokio::test]
async fn servers_that_differ_in_an_outcome_give_the_latest_or_hazard() {
    let (fixture, own) = Fixture::running().await;
    fixture.whole(own).await;
    let of = |ended| [outcome(own, 1, ended)];
    fixture.log.record_heuristics(&of(HeuristicOutcome::Aborted)).await.unwrap();
    fixture.away(0).await;
    settled(async || fixture.log.record_heuristics(&of(HeuristicOutcome::Mixed)).await).await;
    fixture.rejoin(0, own).await;
    assert_eq!(listed(&fixture).await, of(HeuristicOutcome::Mixed));

    fixture.sql(2, "DELETE FROM pactum.heuristics").await;
    settled(async || fixture.log.doubt_all("restored").await).await;
    settled(async || fixture.log.release(Release::All, "compared").await).await;
    assert_eq!(listed(&fixture).await, of(HeuristicOutcome::Hazard));
}

/// The other two have lost it.
#[tokio::test]
async fn a_look_up_of_an_outcome_waits_for_a_slow_server() {
    let (fixture, own) = Fixture::running().await;
    fixture.whole(own).await;
    let kept = [outcome(own, 1, HeuristicOutcome::Aborted)];
    fixture.log.record_heuristics(&kept).await.unwrap();
    settled(async || fixture.log.doubt_all("restored").await).await;
    for place in 0..2 {
        fixture.sql(place, "DELETE FROM pactum.heuristics").await;
    }
    let slowly = "ALTER TABLE pactum.heuristics RENAME TO kept;
        CREATE VIEW pactum.heuristics AS SELECT k.* FROM pactum.kept k, pg_sleep(0.2)";
    fixture.sql(2, slowly).await;
    LATE_ANSWER.set(PAUSE);
    assert_eq!(fixture.log.heuristics(&[gid(1)]).await.unwrap(), kept);
}

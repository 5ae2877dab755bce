//! A log on one server that becomes a log on three.

use pactum_coordinator::decision_log::majority::found;
use pactum_coordinator::decision_log::postgres::PostgresLog;
use pactum_coordinator::decision_log::{DecisionLog as _, DecisionLogError};
use pactum_core::outcome::{LookUpResult, ProposalResult};
use pactum_log_contract::{abort, beginning, commit, gid};
use pactum_timers::majority::SILENT_BEFORE_GROWING;

use super::fixture::{Fixture, PAUSE, look_up, open, options, settled, write};
use super::servers::new_databases;

#[tokio::test]
async fn a_log_of_one_server_grows_with_all_that_it_has() {
    let (name, urls) = new_databases();
    let single = PostgresLog::open(options(&urls).remove(0)).await.unwrap();
    let old = single.start_incarnation("here").await.unwrap();
    let (committed, aborted) = (commit(old, gid(1), 1), abort(old, gid(2)));
    let mut writer = single.open_writer().await.unwrap();
    assert_eq!(writer.write(old, &[committed.clone(), aborted.clone()]).await, vec![ProposalResult::Won; 2]);

    // As long as a coordinator runs, nothing happens.
    SILENT_BEFORE_GROWING.set(PAUSE * 5);
    let mut founding = Box::pin(found(options(&urls)));
    let refused = loop {
        // The two take turns, so a heartbeat falls into the time of silence however slow the machine is.
        tokio::select! {
            biased;
            () = tokio::time::sleep(PAUSE) => drop(single.heartbeat(old).await.unwrap()),
            founded = &mut founding => break founded.unwrap_err(),
        }
    };
    assert!(refused.to_string().contains("in use by the coordinator at here"), "{refused}");

    let cluster = found(options(&urls)).await.unwrap();
    assert_eq!(&cluster, single.cluster());
    assert_eq!(found(options(&urls)).await.unwrap(), cluster, "it is repeatable");
    // A coordinator that was only paused can neither commit nor start again.
    assert_eq!(writer.write(old, &[commit(old, gid(3), 2)]).await, [ProposalResult::Fenced]);
    assert!(matches!(single.start_incarnation("here").await, Err(DecisionLogError::Database(_))));

    let fixture = Fixture::open(&name, &urls).await;
    let own = fixture.incarnation().await;
    fixture.away(0).await;
    let found = look_up(&fixture.log, &[committed.record.id, aborted.record.id]).await;
    let stands = |record| LookUpResult::Stands(Box::new(record));
    assert_eq!(found, [stands(committed.record.clone()), stands(aborted.record)], "the others have a copy");
    let left = settled(async || fixture.log.unfinished_commits(old, None, 10).await).await;
    assert_eq!(left.iter().map(|commit| &commit.record).collect::<Vec<_>>(), [&committed.record]);
    assert_eq!(
        write(&fixture.log, own, &abort(old, gid(4))).await,
        ProposalResult::Won,
        "and vote on its owners"
    );
}

/// It may be interrupted after the others were admitted, and before the first server was. They can then be in use already.
#[tokio::test]
async fn a_repeated_founding_does_not_replace_what_was_decided_since() {
    let (name, urls) = new_databases();
    let single = PostgresLog::open(options(&urls).remove(0)).await.unwrap();
    let old = single.start_incarnation("here").await.unwrap();
    let early = commit(old, gid(1), 1);
    assert_eq!(
        single.open_writer().await.unwrap().write(old, std::slice::from_ref(&early)).await,
        [ProposalResult::Won]
    );
    single.end_incarnation(old).await.unwrap();
    found(options(&urls)).await.unwrap();

    let fixture = Fixture::open(&name, &urls).await;
    let not_admitted = "UPDATE pactum.log_state SET servers = NULL, audit_from = NULL";
    fixture.sql(0, not_admitted).await;
    fixture.away(0).await;
    let own = fixture.incarnation().await;
    let late = commit(own, gid(2), 1);
    fixture.wins(own, &late).await;
    fixture.back(0).await;

    found(options(&urls)).await.unwrap();
    let log = open(&urls).await.unwrap();
    let stands = |record| LookUpResult::Stands(Box::new(record));
    let found = look_up(&log, &[early.record.id, late.record.id]).await;
    assert_eq!(found, [stands(early.record), stands(late.record)]);
}

#[tokio::test]
async fn a_log_stays_as_it_is_if_a_new_server_cannot_be_used() {
    let (_, urls) = new_databases();
    let alone = async || PostgresLog::open(options(&urls).remove(0)).await.unwrap();
    let entry = alone().await.append_audit(&beginning(None, "it")).await.unwrap();
    let another = Fixture::foreign().await;
    for (third, why) in [
        (format!("{}x", urls[2]), "does not exist"),
        (urls[0].clone(), "given twice"),
        (another.urls[2].clone(), "give an empty"),
    ] {
        let servers = options(&[urls[0].clone(), urls[1].clone(), third]);
        let refused = found(servers.clone()).await.unwrap_err();
        let text = format!("{refused} {refused:?}");
        assert!(text.contains(why) && text.contains(&servers[2].to_string()), "{text}");
        alone().await;
    }
    found(options(&urls)).await.unwrap();
    let other_three = [urls[0].clone(), urls[1].clone(), another.urls[2].clone()];
    found(options(&other_three)).await.unwrap_err();

    let (_, mut without_the_first) = new_databases();
    without_the_first[1..].clone_from_slice(&urls[1..]);
    let log = open(&without_the_first).await.unwrap();
    assert_eq!(settled(async || log.whole_audit(0, 10).await).await, [entry]);
}

//! Which servers make a log: what is refused, and how coordinators that start at the same time agree.

use pactum_coordinator::decision_log::postgres::PostgresLog;
use pactum_coordinator::decision_log::{DecisionLog as _, DecisionLogError};
use pactum_timers::NEVER;
use pactum_timers::majority::{REPLACEMENT_NOTICED, STRANGER_SILENT};

use super::fixture::{Fixture, PAUSE, open, options};
use super::servers::new_databases;

async fn refused(urls: &[String]) -> String {
    open(urls).await.unwrap_err().to_string()
}

#[tokio::test]
async fn coordinators_that_start_at_the_same_time_make_one_log() {
    let (_, urls) = new_databases();
    let mut turned = urls.clone();
    turned.rotate_left(1);
    let opened = tokio::join!(open(&urls), open(&turned), open(&urls));
    let logs = [opened.0.unwrap(), opened.1.unwrap(), opened.2.unwrap()];
    assert!(logs.iter().all(|log| log.cluster() == logs[0].cluster()));
    assert_eq!(open(&urls).await.unwrap().cluster(), logs[0].cluster());
}

#[tokio::test]
async fn servers_that_are_no_log_are_refused() {
    let fixture = Fixture::new().await;
    let urls = &fixture.urls;
    assert!(refused(&urls[..2]).await.contains("one, three, five or seven"));
    let twice = [urls[0].clone(), urls[1].clone(), urls[0].clone()];
    assert!(refused(&twice).await.contains("given twice"));
    let other = Fixture::foreign().await;
    let mixed = [urls[0].clone(), urls[1].clone(), other.urls[2].clone()];
    assert!(refused(&mixed).await.contains("give the servers of one log"));
    // One of three is no log of its own.
    let single = PostgresLog::open(options(urls).remove(0)).await.unwrap_err();
    assert!(matches!(&single, DecisionLogError::SchemaNotReady { .. }), "{single}");
    assert!(single.to_string().contains("give each with --log"), "{single}");
}

/// Its decisions are on one server only.
#[tokio::test]
async fn a_log_of_one_server_does_not_become_one_of_three_by_mistake() {
    let (_, urls) = new_databases();
    let single = PostgresLog::open(options(&urls).remove(0)).await.unwrap();
    single.start_incarnation("here").await.unwrap();
    assert!(refused(&urls).await.contains("pactum log found"));
    single.start_incarnation("here").await.unwrap();
}

/// Each would be a majority without the other.
#[tokio::test]
async fn servers_that_share_no_majority_with_a_running_coordinator_are_refused() {
    let running = Fixture::new().await;
    let own = running.incarnation().await;
    let (_, mut others) = new_databases();
    others[0].clone_from(&running.urls[0]);
    STRANGER_SILENT.set(NEVER);
    REPLACEMENT_NOTICED.set(PAUSE);
    let refused = tokio::select! {
        refused = refused(&others) => refused,
        _ = running.beat_until(own, |_| false) => unreachable!("it beats for ever"),
    };
    assert!(refused.contains("running coordinator at here"), "{refused}");
    // Once it has stopped, the new ones take the places of two that may be lost.
    STRANGER_SILENT.set(PAUSE);
    REPLACEMENT_NOTICED.set(NEVER);
    assert_eq!(open(&others).await.unwrap().cluster(), running.log.cluster());
}

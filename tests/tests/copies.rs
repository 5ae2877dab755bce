//! Two healthy copies of a service: each hook runs once, and the stop of a copy fails no caller.

use std::time::Duration;

use pactum::{BranchId, Pactum, Participant};
use pactum_test_kit::wait::until;
use pactum_tests::bank::{Entry, apply};
use pactum_tests::cluster::{Cluster, config, new_log};
use pactum_tests::history::fresh_key;
use pactum_timers::NEVER;
use pactum_timers::coordinator::{LEFT_TO_HOLDER, LEFT_TO_STILL_OWNER, STALE_LIST};
use tokio::time::sleep;

use crate::embedded::{Databases, attach};
use crate::support::Memory;

/// Longer than the pause between two inquiries, and than several repetitions of a decision.
const SLOW: Duration = Duration::from_millis(2500);

/// The branch that votes no, so that a prepared one aborts.
const REFUSED: BranchId = BranchId::new(3);

/// Serves the store in a participant that looks for prepared branches very often.
async fn serve(store: &Memory, pactum: &Pactum) -> Participant {
    let builder = pactum.participant().scan_interval(Duration::from_millis(50));
    let participant = builder.resource(store.clone()).start().await.unwrap();
    participant.attached().await;
    participant
}

/// The first copy commits one branch and aborts another, while the second one scans.
async fn each_hook_runs_once(first: &Pactum, second: &Pactum) {
    for timer in [LEFT_TO_HOLDER, LEFT_TO_STILL_OWNER, STALE_LIST] {
        timer.set(NEVER);
    }
    let list_age = Duration::from_millis(50);
    let store = Memory { end_time: SLOW, list_age, refused: Some(REFUSED), ..Memory::new("store") };
    let (working, _neighbour) = (serve(&store, first).await, serve(&store, second).await);

    let commits = async |branches: Vec<BranchId>| {
        let tx = first.begin().await.unwrap();
        for branch in branches {
            working.enlister().enlist(tx.context(), &store.name, branch).await.unwrap();
        }
        tx.commit().await.is_ok_and(|outcome| outcome.is_committed())
    };
    let outcomes = tokio::join!(commits(vec![BranchId::new(1)]), commits(vec![BranchId::new(2), REFUSED]));
    assert_eq!(outcomes, (true, false));
    until("the end of both branches", async || store.is_empty()).await;
    sleep(SLOW).await;

    let mut ends: Vec<u64> = store.ends().iter().map(|(branch, _)| *branch).collect();
    ends.sort_unstable();
    assert_eq!(ends, [1, 2]);
}

#[tokio::test]
async fn each_hook_runs_once_with_two_coordinators() {
    let one = Cluster::start().await;
    let two = Cluster::start_on(&one.log_url, config()).await;
    each_hook_runs_once(&one.application().await, &two.application().await).await;
}

#[tokio::test]
async fn each_hook_runs_once_with_embedded_coordinators() {
    let log = new_log();
    each_hook_runs_once(&Pactum::embedded(&log).await.unwrap(), &Pactum::embedded(&log).await.unwrap()).await;
}

#[tokio::test]
async fn a_service_that_has_answered_stops_after_its_caller_has_committed() {
    pactum_timers::sdk::SHUTDOWN_WAIT.set(NEVER);
    let (cluster, databases, key) = (Cluster::start().await, Databases::create().await, fresh_key());
    let (caller, service) = (cluster.application().await, cluster.application().await);
    let tx = caller.begin().await.unwrap();
    for bank in &attach(&service, &databases).await {
        let mut branch = bank.begin(tx.context()).await.unwrap();
        apply(&mut branch, &Entry::new(&key, "1", 1)).await.unwrap();
        branch.enlist().await.unwrap();
    }

    let stopping = tokio::spawn(service.shutdown());
    sleep(Duration::from_millis(500)).await;
    assert!(tx.commit().await.unwrap().is_committed());
    stopping.await.unwrap();
    assert!(databases.settled(&key).await);
}

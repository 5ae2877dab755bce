//! Tests with two running instances of a service that serve the same resource. The resource's `commit` or `abort`
//! method must be called only once for each branch. Also tests that an instance that shuts down does not make its
//! caller's transaction fail.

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

/// How long the resource takes to commit or abort a branch. In this time, the other instance asks the coordinator about
/// the branch again, and the coordinator repeats its decision several times. Neither may cause a second call.
const SLOW: Duration = Duration::from_millis(2500);

/// The id of a branch that votes no, so that the other, prepared branch of its transaction is aborted.
const REFUSED: BranchId = BranchId::new(3);

/// Starts a participant for `store` that scans it for prepared branches every 50 ms.
async fn serve(store: &Memory, pactum: &Pactum) -> Participant {
    let builder = pactum.participant().scan_interval(Duration::from_millis(50));
    let participant = builder.resource(store.clone()).start().await.unwrap();
    participant.attached().await;
    participant
}

/// The instance `first` commits one branch and aborts another, while the instance `second` keeps finding both branches
/// in its scans. Checks that each branch is ended exactly once.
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
        tx.commit().await.is_ok()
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
    each_hook_runs_once(
        &Pactum::embedded_strict(&log).await.unwrap(),
        &Pactum::embedded_strict(&log).await.unwrap(),
    )
    .await;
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
    tx.commit().await.unwrap();
    stopping.await.unwrap();
    assert!(databases.settled(&key).await);
}

//! Two healthy copies of a service: each hook runs once, and the stop of a copy fails no caller.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pactum::resource::{
    BranchContext, BranchOutcome, Evidence, HookError, Operation, Prepared, PreparedBranch, PreparedName,
    Registration, Resource,
};
use pactum::{BranchId, Pactum, Participant};
use pactum_core::id::{self, ResourceName};
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_tests::bank::{Entry, apply};
use pactum_tests::cluster::{Cluster, config};
use pactum_tests::history::fresh_key;
use pactum_tests::postgres;
use pactum_tests::wait::eventually;
use pactum_timers::NEVER;
use pactum_timers::coordinator::{LEFT_TO_HOLDER, LEFT_TO_STILL_OWNER, STALE_LIST};
use tokio::time::sleep;

use crate::embedded::{Databases, attach};

/// Longer than the pause between two inquiries, and than several repetitions of a decision.
const SLOW: Duration = Duration::from_millis(2500);

/// The branch that votes no, so that a prepared one aborts.
const REFUSED: BranchId = BranchId::new(3);

/// A store with slow hooks. Clones share it.
#[derive(Clone)]
struct Store {
    name: ResourceName,
    prepared: Arc<Mutex<BTreeSet<PreparedName>>>,
    ends: Arc<Mutex<Vec<u64>>>,
}

impl Store {
    async fn end(&self, branch: &BranchContext, outcome: BranchOutcome) -> Result<BranchOutcome, HookError> {
        self.ends.lock().unwrap().push(branch.name.branch.number());
        sleep(SLOW).await;
        self.prepared.lock().unwrap().remove(&branch.name);
        Ok(outcome)
    }

    async fn serve(&self, pactum: &Pactum) -> Participant {
        let builder = pactum.participant().scan_interval(Duration::from_millis(50));
        let participant = builder.resource(self.clone()).start().await.unwrap();
        participant.attached().await;
        participant
    }
}

impl Resource for Store {
    fn name(&self) -> &ResourceName {
        &self.name
    }

    async fn check(&self) -> Result<Registration, HookError> {
        Ok(Registration::default())
    }

    async fn prepare(&self, branch: &BranchContext, _: Option<&Operation>) -> Result<Prepared, AbortReason> {
        if branch.name.branch == REFUSED {
            return Err(AbortReason::new(AbortKind::VotedNo, "refused"));
        }
        self.prepared.lock().unwrap().insert(branch.name.clone());
        Ok(Prepared::Yes(Evidence::new("1", "")))
    }

    async fn commit(
        &self,
        branch: &BranchContext,
        _: &Evidence,
        _: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        self.end(branch, BranchOutcome::Committed).await
    }

    async fn abort(&self, branch: &BranchContext, _: Option<&Evidence>) -> Result<BranchOutcome, HookError> {
        self.end(branch, BranchOutcome::Aborted).await
    }

    async fn recover(&self, _: &id::Cluster) -> Result<Vec<PreparedBranch>, HookError> {
        let prepared = self.prepared.lock().unwrap().clone();
        // The list is outdated when it arrives.
        sleep(Duration::from_millis(50)).await;
        Ok(prepared
            .into_iter()
            .map(|name| PreparedBranch { name, evidence: Evidence::new("1", "") })
            .collect())
    }
}

/// The first copy commits one branch and aborts another, while the second one scans.
async fn each_hook_runs_once(first: &Pactum, second: &Pactum) {
    for timer in [LEFT_TO_HOLDER, LEFT_TO_STILL_OWNER, STALE_LIST] {
        timer.set(NEVER);
    }
    let store =
        Store { name: ResourceName::new("store").unwrap(), prepared: Arc::default(), ends: Arc::default() };
    let (working, _neighbour) = (store.serve(first).await, store.serve(second).await);

    let commits = async |branches: Vec<BranchId>| {
        let tx = first.begin().await.unwrap();
        for branch in branches {
            working.enlister().enlist(tx.context(), &store.name, branch).await.unwrap();
        }
        tx.commit().await.is_ok_and(|outcome| outcome.is_committed())
    };
    let outcomes = tokio::join!(commits(vec![BranchId::new(1)]), commits(vec![BranchId::new(2), REFUSED]));
    assert_eq!(outcomes, (true, false));
    eventually("the end of both branches", async || store.prepared.lock().unwrap().is_empty().then_some(()))
        .await;
    sleep(SLOW).await;

    let mut ends = store.ends.lock().unwrap().clone();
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
    let log = postgres::database(postgres::shared(), "log");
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

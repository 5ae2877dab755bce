//! In simulated time, with a log in memory.

use std::sync::Mutex;

use futures::future::join_all;
use pactum_core::id::{Branch, BranchId, Cluster, Gid, InstanceId};
use pactum_core::outcome::{DecisionRecord, ProposalResult};
use uuid::Uuid;

use super::*;
use crate::memory::MemoryLog;
use crate::{HOLD_MAX, HeuristicRecord, Proposal};

struct Stage {
    log: MemoryLog,
    snapshots: Snapshots,
    holds: Arc<Mutex<Vec<Duration>>>,
    name: PreparedName,
}

impl Stage {
    async fn new() -> Self {
        let (log, holds) = (MemoryLog::new(), Arc::new(Mutex::new(Vec::new())));
        let measured = Arc::clone(&holds);
        let snapshots =
            Snapshots::new(Arc::new(log.clone()), move |length| measured.lock().unwrap().push(length));
        let id = TransactionId {
            incarnation: log.start_incarnation("").await.unwrap(),
            gid: Gid::from_uuid(Uuid::now_v7()),
        };
        let name = PreparedName { cluster: log.cluster().clone(), id, branch: BranchId::new(1) };
        Self { log, snapshots, holds, name }
    }

    async fn commit(&self) {
        let id = self.name.id;
        let record = DecisionRecord {
            id,
            decision: Decision::Commit,
            reason: None,
            branches: Vec::new().into(),
            details: Arc::default(),
        };
        let written = self
            .log
            .open_writer()
            .await
            .unwrap()
            .write(id.incarnation, &[Proposal { record, number: 1 }])
            .await;
        assert_eq!(written, [ProposalResult::Won]);
    }

    /// With the branch prepared for so many seconds, and a database that needs so many milliseconds for its snapshot.
    async fn take(&self, prepared_for: u64, slow: u64) -> Result<(), SnapshotError> {
        let until = Instant::now() + Duration::from_secs(prepared_for);
        self.snapshots
            .take(&mut Bank { name: self.name.clone(), until, slow: Duration::from_millis(slow) })
            .await
    }

    fn holds(&self) -> Vec<Duration> {
        self.holds.lock().unwrap().clone()
    }
}

struct Bank {
    name: PreparedName,
    until: Instant,
    slow: Duration,
}

fn bank() -> ResourceName {
    ResourceName::new("bank").unwrap()
}

#[async_trait]
impl Reader for Bank {
    async fn list(&mut self) -> Result<Prepared, SnapshotError> {
        Ok(Prepared::from_iter((Instant::now() < self.until).then(|| (bank(), self.name.clone()))))
    }

    async fn take(&mut self) -> Result<(), SnapshotError> {
        sleep(self.slow).await;
        Ok(())
    }

    fn reads(&self, resource: &ResourceName) -> bool {
        *resource == bank()
    }
}

#[tokio::test(start_paused = true)]
async fn a_stuck_commit_is_named_and_holds_nothing() {
    let stage = Stage::new().await;
    stage.commit().await;
    assert_eq!(stage.take(60, 0).await, Err(SnapshotError::Stuck(stage.name.id.gid, bank())));
    assert_eq!(stage.holds(), []);
    assert_eq!(stage.take(5, 0).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn readers_share_a_hold_and_pass_an_undecided_branch() {
    let stage = Stage::new().await;
    assert_eq!(join_all((0..20).map(|_| stage.take(60, 10))).await, vec![Ok(()); 20]);
    assert_eq!(stage.holds().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_fails_alone_and_delays_a_commit_by_less_than_the_bound() {
    let (stage, began) = (Stage::new().await, Instant::now());
    let commit = async {
        sleep(Duration::from_millis(1)).await;
        stage.commit().await;
        began.elapsed()
    };
    let (slow, quick, waited) = tokio::join!(stage.take(0, 1500), stage.take(0, 10), commit);
    assert_eq!((slow, quick), (Err(SnapshotError::Lapsed), Ok(())));
    assert!((HOLD_MAX / 2..HOLD_MAX).contains(&waited), "{waited:?}");
    stage.snapshots.rested().await;
    assert!(stage.holds().iter().sum::<Duration>() * 4 <= began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn what_the_log_cannot_vouch_for_is_refused() {
    let mut stage = Stage::new().await;
    let id = stage.name.id;
    for (resource, result) in [("other", Ok(())), ("bank", Err(SnapshotError::Heuristic(id.gid, bank())))] {
        let (number, resource) = (resource.len() as u64, ResourceName::new(resource).unwrap());
        let branch = Branch { id: BranchId::new(number), resource, instance: InstanceId::NIL, marker: false };
        stage
            .log
            .record_heuristics(&[HeuristicRecord { id, branch, outcome: HeuristicOutcome::Hazard }])
            .await
            .unwrap();
        assert_eq!(stage.take(0, 0).await, result);
    }
    stage.log.doubt_all("restored").await.unwrap();
    assert_eq!(stage.take(60, 0).await, Err(SnapshotError::Unclear(id.gid, bank())));
    assert!(
        matches!(stage.take(0, 0).await, Err(SnapshotError::LogRefuses(why)) if why.contains("in doubt"))
    );
    stage.name.cluster = Cluster::new("other").unwrap();
    assert_eq!(stage.take(60, 0).await, Err(SnapshotError::OtherLog(stage.name.cluster.clone(), bank())));
}

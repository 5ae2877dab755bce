//! An in-memory resource for tests. A test can make its *hooks*, the methods `prepare`, `commit`, `abort` and
//! `recover`, slow or failing.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pactum::resource::{
    BranchContext, BranchOutcome, Evidence, HookError, Operation, Prepared, PreparedBranch, PreparedName,
    Registration,
};
use pactum::{AbortKind, AbortReason, BranchId, Cluster, Resource, ResourceName};
use tokio::time::sleep;

/// A resource that only remembers the names of its prepared branches. Clones share these names and the record of calls,
/// so they act like several instances of a service with one database.
#[derive(Clone, Debug)]
pub(crate) struct Memory {
    pub(crate) name: ResourceName,
    /// How long each call of `commit` or `abort` takes.
    pub(crate) end_time: Duration,
    /// How long `recover` sleeps after it has listed the prepared branches, so that it returns an outdated list.
    pub(crate) list_age: Duration,
    /// The id of a branch for which `prepare` votes no, if any.
    pub(crate) refused: Option<BranchId>,
    /// While this flag is set, calls of `commit` alternate between returning an error and panicking.
    pub(crate) is_broken: Arc<AtomicBool>,
    pub(crate) prepared: Arc<Mutex<BTreeSet<PreparedName>>>,
    pub(crate) ends: Arc<Mutex<Vec<(u64, BranchOutcome)>>>,
}

impl Memory {
    pub(crate) fn new(name: &str) -> Self {
        Self {
            name: ResourceName::new(name).unwrap(),
            end_time: Duration::ZERO,
            list_age: Duration::ZERO,
            refused: None,
            is_broken: Arc::default(),
            prepared: Arc::default(),
            ends: Arc::default(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.prepared.lock().unwrap().is_empty()
    }

    /// Returns one entry for each call of `commit` or `abort` so far: the branch's number, and the requested outcome.
    pub(crate) fn ends(&self) -> Vec<(u64, BranchOutcome)> {
        self.ends.lock().unwrap().clone()
    }

    async fn end(&self, branch: &BranchContext, outcome: BranchOutcome) -> Result<BranchOutcome, HookError> {
        self.ends.lock().unwrap().push((branch.name.branch.number(), outcome.clone()));
        if outcome == BranchOutcome::Committed && self.is_broken.load(Ordering::SeqCst) {
            assert!(self.ends().len() % 2 == 1, "the hook panics every second time");
            return Err(HookError::new("the printer is on fire"));
        }

        sleep(self.end_time).await;
        self.prepared.lock().unwrap().remove(&branch.name);
        Ok(outcome)
    }
}

impl Resource for Memory {
    fn name(&self) -> &ResourceName {
        &self.name
    }

    async fn check(&self) -> Result<Registration, HookError> {
        Ok(Registration::default())
    }

    async fn prepare(&self, branch: &BranchContext, _: Option<&Operation>) -> Result<Prepared, AbortReason> {
        if self.refused == Some(branch.name.branch) {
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

    async fn recover(&self, _: &Cluster) -> Result<Vec<PreparedBranch>, HookError> {
        let names = self.prepared.lock().unwrap().clone();
        sleep(self.list_age).await;
        Ok(names.into_iter().map(|name| PreparedBranch { name, evidence: Evidence::new("1", "") }).collect())
    }
}

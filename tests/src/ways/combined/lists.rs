//! A resource of a service's own: a list of numbers. It is in memory, since no process is killed here.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use anyhow::Context as _;
use pactum::participant::Enlister;
use pactum::resource::{
    BranchContext, BranchOutcome, Evidence, HookError, Operation, Prepared, PreparedBranch, Registration,
};
use pactum::{AbortReason, BranchId, Cluster, Context, Resource, ResourceName, TransactionId};
use pactum_test_kit::wait::eventually;
use tokio::sync::Mutex;

use super::program::takes_turns;
use super::rival::Rival;
use crate::dice::Dice;

/// The numbers of each branch that has not ended.
type Pending = HashMap<(TransactionId, BranchId), Vec<u64>>;

#[derive(Clone)]
pub(super) struct List {
    place: usize,
    name: ResourceName,
    enlister: Arc<OnceLock<Enlister>>,
    pending: Arc<Mutex<Pending>>,
    /// It keeps what has committed.
    rival: Arc<Rival>,
}

impl List {
    pub(super) fn new(place: usize, rival: Arc<Rival>) -> anyhow::Result<Self> {
        let name = format!("list{place}");
        let name = ResourceName::new(name.as_str())?;
        Ok(Self { place, name, enlister: Arc::default(), pending: Arc::default(), rival })
    }

    /// Waits until all branches have ended, which can be after the program's answer.
    pub(super) async fn settle(&self) {
        eventually("the end of a list's branches", || async {
            self.pending.lock().await.is_empty().then_some(())
        })
        .await;
    }

    pub(super) async fn append(&self, tx: &Context, number: u64) -> anyhow::Result<()> {
        let enlister = self.enlister.get().context("it is not attached")?;
        if takes_turns(self.place) {
            let turn = enlister.begin(tx, &self.name).await?;
            self.pending.lock().await.entry((tx.id(), turn.branch())).or_default().push(number);
        } else {
            // The ids must say nothing about the order of the writes.
            let branch = BranchId::new(Dice::new(number).next());
            self.pending.lock().await.insert((tx.id(), branch), vec![number]);
            enlister.enlist(tx, &self.name, branch).await?;
        }
        Ok(())
    }
}

impl Resource for List {
    fn name(&self) -> &ResourceName {
        &self.name
    }

    async fn check(&self) -> Result<Registration, HookError> {
        Ok(Registration::new(self.name.to_string()))
    }

    fn bind(&self, enlister: Enlister) {
        self.enlister.get_or_init(|| enlister);
    }

    async fn prepare(&self, branch: &BranchContext, _: Option<&Operation>) -> Result<Prepared, AbortReason> {
        let has_work = self.pending.lock().await.contains_key(&key(branch));
        Ok(if has_work { Prepared::Yes(Evidence::new("only", "memory")) } else { Prepared::ReadOnly })
    }

    async fn commit(
        &self,
        branch: &BranchContext,
        _: &Evidence,
        _: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        let mut pending = self.pending.lock().await;
        if let Some(numbers) = pending.remove(&key(branch)) {
            self.rival.note_success(self.place, numbers).await;
        }
        Ok(BranchOutcome::Committed)
    }

    async fn abort(&self, branch: &BranchContext, _: Option<&Evidence>) -> Result<BranchOutcome, HookError> {
        self.pending.lock().await.remove(&key(branch));
        Ok(BranchOutcome::Aborted)
    }

    async fn recover(&self, _: &Cluster) -> Result<Vec<PreparedBranch>, HookError> {
        Ok(Vec::new())
    }
}

fn key(branch: &BranchContext) -> (TransactionId, BranchId) {
    (branch.name.id, branch.name.branch)
}

//! The votes of branches that are prepared before a coordinator asks for it (`proxy.rs`).
//!
//! One lock for each branch orders its PREPARE and its hooks. A hook waits for a PREPARE that is under way, and no PREPARE
//! begins after a hook. The first hook removes the branch.
//!
//! A branch that stays open after its COMMIT [holds](Slot::hold) that lock already. So the prepare hook waits for its vote.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;

use pactum_core::id::{PreparedName, ResourceName};
use pactum_core::vote::{AbortKind, AbortReason};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout_at;
use tokio_util::sync::CancellationToken;

use crate::participant::resource::{BranchContext, Prepared};

/// `None` until the branch's COMMIT.
pub(crate) type Vote = Option<Result<Prepared, AbortReason>>;

/// The branches of one resource that no hook has taken.
#[derive(Clone, Debug, Default)]
pub(crate) struct EarlyVotes(Arc<Mutex<BTreeMap<PreparedName, Arc<EarlyVote>>>>);

#[derive(Debug)]
pub(crate) struct EarlyVote {
    vote: Arc<tokio::sync::Mutex<Vote>>,
    /// A hook has come. It may still wait for the lock.
    reached: CancellationToken,
    taken: CancellationToken,
}

/// One branch, for its session. Unless it is [kept](Self::keep), dropping this removes the branch.
#[derive(Debug)]
pub(crate) struct Slot {
    entry: Arc<EarlyVote>,
    unknown: Option<(EarlyVotes, PreparedName)>,
    held: Option<OwnedMutexGuard<Vote>>,
}

impl EarlyVotes {
    /// Adds an open branch.
    pub(crate) fn open(&self, name: PreparedName) -> Slot {
        let taken = CancellationToken::new();
        let entry = Arc::new(EarlyVote { vote: Arc::default(), reached: taken.child_token(), taken });
        self.lock().insert(name.clone(), Arc::clone(&entry));
        Slot { entry, unknown: Some((self.clone(), name)), held: None }
    }

    /// Whether no hook has taken the branch.
    pub(crate) fn contains(&self, name: &PreparedName) -> bool {
        self.lock().contains_key(name)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    /// Takes a branch for a hook. If it is still open, it can only abort.
    pub(crate) fn take(&self, name: &PreparedName) -> Option<Arc<EarlyVote>> {
        self.lock().remove(name).inspect(|entry| entry.taken.cancel())
    }

    /// The vote for the prepare hook, if the branch is one of these.
    pub(crate) async fn ask(
        &self,
        branch: &BranchContext,
        resource: &ResourceName,
    ) -> Option<Result<Prepared, AbortReason>> {
        let entry = Arc::clone(self.lock().get(&branch.name)?);
        entry.reached.cancel();
        let no_prepare_begins = timeout_at(branch.deadline.into(), entry.vote.lock()).await;
        self.take(&branch.name);
        drop(no_prepare_begins);
        Some(entry.vote().await.unwrap_or_else(|| Err(not_committed(resource))))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<PreparedName, Arc<EarlyVote>>> {
        self.0.lock()
    }
}

impl EarlyVote {
    /// Whether its PREPARE is under way.
    pub(crate) fn is_busy(&self) -> bool {
        self.vote.try_lock().is_err()
    }

    /// Waits for a PREPARE that is under way, and returns its result.
    pub(crate) async fn vote(&self) -> Vote {
        self.vote.lock().await.take()
    }
}

impl Slot {
    /// The coordinator knows the branch, so a hook will remove it.
    pub(crate) fn keep(&mut self) {
        self.unknown = None;
    }

    /// Returns when a hook has taken the branch.
    pub(crate) fn taken(&self) -> impl Future<Output = ()> + Send + use<> {
        self.entry.taken.clone().cancelled_owned()
    }

    /// Returns when a hook has come, which may be waiting for the vote.
    pub(crate) async fn reached(&self) {
        self.entry.reached.cancelled().await;
    }

    /// Makes the prepare hook wait for the vote from now on. Returns false if a hook has taken the branch.
    pub(crate) async fn hold(&mut self) -> bool {
        self.held = self.lock().await;
        self.held.is_some()
    }

    /// The right to prepare the branch. `None` if a hook has taken it.
    pub(crate) async fn lock(&mut self) -> Option<OwnedMutexGuard<Vote>> {
        let vote = match self.held.take() {
            Some(vote) => vote,
            None => Arc::clone(&self.entry.vote).lock_owned().await,
        };
        (!self.entry.taken.is_cancelled()).then_some(vote)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if let Some((early, name)) = self.unknown.take() {
            early.take(&name);
        }
    }
}

/// The vote of a branch without a COMMIT.
fn not_committed(resource: &ResourceName) -> AbortReason {
    let message = format!(
        "the local transaction in {resource} had not committed: it was still open, or its connection was lost"
    );
    AbortReason::new(AbortKind::LocalFailure, &message)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt as _;
    use pactum_core::id::Cluster;

    use super::*;
    use crate::testing::branch_context;

    #[tokio::test]
    async fn a_hook_waits_for_a_prepare_and_no_prepare_follows_a_hook() {
        let early = EarlyVotes::default();
        let [first, second] =
            [(); 2].map(|()| branch_context(&Cluster::new("test").unwrap(), Duration::ZERO).name);
        let mut slot = early.open(first.clone());
        let mut preparing = slot.lock().await.unwrap();
        let entry = early.take(&first).unwrap();
        assert!(entry.is_busy() && entry.vote().now_or_never().is_none());
        *preparing = Some(Ok(Prepared::ReadOnly));
        drop(preparing);
        assert_eq!(entry.vote().await, Some(Ok(Prepared::ReadOnly)));

        let mut slot = early.open(second.clone());
        assert!(slot.taken().now_or_never().is_none());
        assert_eq!(early.take(&second).unwrap().vote().await, None);
        assert!(slot.taken().now_or_never().is_some() && slot.lock().await.is_none());
    }
}

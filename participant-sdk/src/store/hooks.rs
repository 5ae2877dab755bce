//! Implements [`Resource`] on top of the four hooks of a [`Store`].
//!
//! A store keeps no evidence of finished branches, so a branch that it no longer lists counts as committed. Other
//! resources must prove a commit (law 8 of `pactum_core`). This exception is safe only in the store that prepared the
//! branch. Another instance of the service may have a different disk, where the branch never existed. So each store
//! gets a random id, its *label*, and each vote names that label. A store confirms the commit of a branch that it does
//! not list only if it has the label of the vote.

use std::sync::Arc;

use futures::future::BoxFuture;
use pactum_core::coordinator::Operation;
use pactum_core::id::{Cluster, PreparedName, ResourceName};
use pactum_core::outcome::{BranchOutcome, HeuristicOutcome};
use pactum_core::vote::{AbortCause, AbortKind, AbortReason, Evidence};
use pactum_timers::sdk::SCAN_TIMEOUT;
use tokio::time::{timeout, timeout_at};

use super::ids::{Contents, id_of, new_label, overruled_mark, owner_mark};
use super::{SharedStore, Store, StoreResource};
use crate::context::visibility::Used;
use crate::error::BoxError;
use crate::participant::enlister::Enlister;
use crate::participant::examine::BranchPresence;
use crate::participant::health::availability::Availability;
use crate::participant::hook_error::HookError;
use crate::participant::resource::{BranchContext, Prepared, PreparedBranch, Registration, Resource};
use crate::sql::backlog::{AsListing, Backlog, Listing};
use crate::sql::waiting::CatchUpWait;

impl<S: Store> Resource for StoreResource<S> {
    fn name(&self) -> &ResourceName {
        &self.inner.name
    }

    async fn check(&self) -> Result<Registration, HookError> {
        let contents = self.inner.list().await?;
        let label = self.inner.label.get_or_try_init(|| self.inner.find_label(&contents)).await?.clone();
        self.inner.claim(&contents).await?;

        // A store has several labels if instances of the service started on it at the same time. Another instance may
        // have registered with a later label, so declare that our registration replaces the other labels too.
        let mut others = self.inner.state().replaced.clone();
        others.extend(contents.labels.iter().filter(|other| **other != label).cloned());
        Ok(others.into_iter().fold(Registration::new(label), Registration::with_replaced))
    }

    fn bind(&self, enlister: Enlister) {
        self.inner.state().enlister = Some(enlister);
    }

    async fn prepare(
        &self,
        branch: &BranchContext,
        operation: Option<&Operation>,
    ) -> Result<Prepared, AbortReason> {
        let inner = &*self.inner;
        let refusal = |error: HookError| AbortReason::new(AbortKind::VotedNo, &error.to_string());
        if operation.is_some() {
            return Err(refusal(HookError::new(
                "a store has no operations for `submit`: use `add` in a transaction",
            )));
        }

        // Vote read-only if the branch has no changes. That happens if its only `add` was cancelled after it had
        // registered the branch with the coordinator.
        let Some(changes) = inner.take_changes(&branch.name) else { return Ok(Prepared::ReadOnly) };

        inner.await_earlier_commits(branch).await?;
        let label = inner.label().map_err(refusal)?;

        let id = id_of(&branch.name);
        if let Err(error) = inner.store.prepare(&id, changes).await {
            // Remove whatever was partly saved. If that fails too, the next scan for prepared branches finds it.
            inner.store.abort(&id).await.ok();
            return Err(refusal(described(error)));
        }
        Ok(Prepared::Yes(Evidence::of_store(label)))
    }

    async fn commit(
        &self,
        branch: &BranchContext,
        decided: &Evidence,
        _: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        let (inner, id, label) = (&*self.inner, id_of(&branch.name), &*decided.anchor);
        let contents = inner.list().await?;
        let overruled = overruled_mark(&branch.name);
        if contents.marks.contains(&overruled) {
            // An earlier attempt may have applied some or all of the changes.
            self.abort(branch, None).await?;
            return Ok(BranchOutcome::Heuristic(HeuristicOutcome::Hazard));
        }
        let is_gone = !contents.branches.contains(&branch.name);

        if is_gone && !contents.labels.contains(label) {
            if inner.state().replaced.contains(label) {
                return Ok(BranchOutcome::Heuristic(HeuristicOutcome::Hazard));
            }
            return Err(HookError::new(format!(
                "the branch was prepared in another store, with the label {label}: start a process that has that store, or, if \
                 it is lost for good, give the branch up with `pactum tx overrule --rollback`, or name the label with `replaces`"
            )));
        }

        // Run the `commit` hook even if the store no longer lists the id, because an earlier attempt may have crashed
        // before its effect was durable.
        if let Err(error) = inner.store.commit(&id).await
            && !is_gone
        {
            return Err(described(error));
        }

        // If a label has vanished, the store was wiped meanwhile, and the hook may have had nothing to commit.
        let after = inner.list().await?;
        if !after.labels.is_superset(&contents.labels) {
            return Err(HookError::new("the store has lost its data during the commit"));
        }
        if after.marks.contains(&overruled) {
            return Ok(BranchOutcome::Heuristic(HeuristicOutcome::Hazard));
        }
        Ok(BranchOutcome::Committed)
    }

    async fn abort(&self, branch: &BranchContext, _: Option<&Evidence>) -> Result<BranchOutcome, HookError> {
        let is_in_memory = self.inner.take_changes(&branch.name).is_some();
        if !is_in_memory
            && let Err(error) = self.inner.store.abort(&id_of(&branch.name)).await
            && self.inner.list().await?.branches.contains(&branch.name)
        {
            return Err(described(error));
        }
        Ok(BranchOutcome::Aborted)
    }

    async fn recover(&self, cluster: &Cluster) -> Result<Vec<PreparedBranch>, HookError> {
        let contents = self.inner.list().await?;
        let evidence = Evidence::of_store(contents.labels.first().map_or("", String::as_str));
        let ours = contents.branches.iter().filter(|name| name.cluster == *cluster);
        Ok(ours.map(|name| PreparedBranch { name: name.clone(), evidence: evidence.clone() }).collect())
    }

    async fn overrule(
        &self,
        branch: &BranchContext,
        prepared: &Evidence,
        commit: bool,
    ) -> Result<BranchPresence, HookError> {
        if !self.inner.list().await?.branches.contains(&branch.name) {
            return Ok(BranchPresence::Unknown);
        }
        if !commit {
            // The mark comes first, because a branch that is simply gone counts as committed.
            self.inner.mark(&overruled_mark(&branch.name)).await.map_err(|error| {
                HookError::new(format!("the store cannot save the overrule: {error}. `pactum tx unblock` frees the other branches"))
            })?;
        }
        let ended = async {
            if commit {
                return self.commit(branch, prepared, None).await;
            }
            self.abort(branch, None).await
        };
        Ok(match ended.await {
            Ok(BranchOutcome::Committed) => BranchPresence::Committed,
            Ok(BranchOutcome::Aborted) => BranchPresence::Aborted,
            ended => {
                tracing::warn!(branch = %branch.name, ?ended, "the store has not ended the branch as requested");
                BranchPresence::Unknown
            }
        })
    }

    async fn check_reachable(&self) -> Result<(), HookError> {
        self.inner.store.recover().await.map(drop).map_err(described)
    }
}

impl<S: Store> SharedStore<S> {
    fn take_changes(&self, name: &PreparedName) -> Option<Vec<S::Change>> {
        self.state().added.remove(&(name.id, name.branch))
    }

    /// Lists the store's ids as they are at some moment after this call began. Concurrent callers share one call of the
    /// hook `recover`. That call has a time limit, because it would otherwise block all of them if it hung.
    async fn list(&self) -> Result<Arc<Contents>, HookError> {
        let list = |callers: Vec<()>| async move {
            let listed = timeout(SCAN_TIMEOUT.get(), self.store.recover()).await;
            let listed =
                listed.map_err(|_elapsed| HookError::new("its hook `recover` did not answer in time"))?;
            let contents = Arc::new(Contents::read(listed.map_err(described)?));
            self.state().listed = Arc::clone(&contents);
            Ok(vec![contents; callers.len()])
        };
        self.listings.ask(&(), list).await
    }

    /// Returns the label to put in a vote, or an error if the store no longer lists it. Coordinators know this process
    /// by that label, so it cannot switch to a new one without a restart.
    fn label(&self) -> Result<&String, HookError> {
        self.label.get().filter(|label| self.state().listed.labels.contains(*label)).ok_or_else(|| {
            let problem = "the store has lost its label, and probably its data: repair the data, and restart this service";
            tracing::error!(resource = %self.name, "{problem}");
            HookError::new(problem)
        })
    }

    /// Saves a mark, and lists the store again. Another instance may save the same mark, so only the list counts.
    async fn mark(&self, id: &str) -> Result<Arc<Contents>, HookError> {
        let failure = self.store.prepare(id, Vec::new()).await.err().map(described);
        let contents = self.list().await?;
        if contents.marks.contains(id) {
            return Ok(contents);
        }
        Err(failure.unwrap_or_else(|| {
            HookError::new(format!("`recover` does not list {id}, which was just prepared"))
        }))
    }

    /// Makes sure that no other resource saves its ids here. An id does not name its resource, so after a crash each
    /// would commit the other's changes. Of two that start at once, at least one sees the other's mark.
    async fn claim(&self, contents: &Arc<Contents>) -> Result<(), HookError> {
        let name = self.name.as_str();
        let is_claimed = contents.owners().next().is_some();
        let contents = if is_claimed { Arc::clone(contents) } else { self.mark(&owner_mark(name)).await? };
        let Some(other) = contents.owners().find(|owner| *owner != name) else { return Ok(()) };
        Err(HookError::new(format!(
            "it saves its ids in the same place as the store {other}, so they could commit each other's changes: give \
             each its own place. If {other} is no longer there, delete the entry {}",
            owner_mark(other)
        )))
    }

    /// Returns the store's oldest label. Writes one if the store is new.
    async fn find_label(&self, contents: &Contents) -> Result<String, HookError> {
        if let Some(oldest) = contents.labels.first() {
            return Ok(oldest.clone());
        }

        let label = new_label();
        self.store.prepare(&label, Vec::new()).await.map_err(|error| {
            HookError::new(format!(
                "its label, an id with no changes, could not be prepared: {}",
                described(error)
            ))
        })?;
        if let Some(oldest) = self.list().await?.labels.first() {
            return Ok(oldest.clone());
        }

        self.store.abort(&label).await.ok();
        Err(HookError::new(format!(
            "`recover` does not list {label}, which was just prepared: `prepare` must also save an id that has no changes, and \
             `recover` must return each id unchanged"
        )))
    }

    /// Waits until branches in this store that were decided earlier have committed (the waiting rule). At its vote, the
    /// transaction already holds its locks in the databases. So changes reach the store in the order in which the
    /// transactions got those locks.
    async fn await_earlier_commits(&self, branch: &BranchContext) -> Result<(), AbortReason> {
        let Some(enlister) = self.state().enlister.clone() else { return Ok(()) };
        let used = Used { services: Some(branch.name.id), ..Used::default() };
        let wait = CatchUpWait { coordinators: &enlister, database: self, used: Some(used) };
        match timeout_at(branch.deadline.into(), Box::pin(wait.run())).await {
            Ok(waited) => waited
                .map(drop)
                .map_err(|error| AbortReason::caused_by(AbortCause::Outage, &error.to_string())),
            Err(_elapsed) => {
                Err(AbortReason::new(AbortKind::Deadline, "earlier commits in the store did not end in time"))
            }
        }
    }
}

impl<S: Store> Listing for SharedStore<S> {
    fn resource(&self) -> &ResourceName {
        &self.name
    }

    fn backlog(&self) -> &Backlog {
        &self.backlog
    }

    fn reachability(&self) -> Arc<Availability> {
        self.state().enlister.as_ref().map_or_default(|enlister| enlister.availability(&self.name))
    }

    fn prepared(&self) -> BoxFuture<'_, Result<Vec<PreparedName>, HookError>> {
        Box::pin(async { Ok(self.list().await?.branches.iter().cloned().collect()) })
    }
}

impl<S: Store> AsListing for StoreResource<S> {
    fn listing(&self) -> &dyn Listing {
        &*self.inner
    }
}

/// The text of a hook's error, with its sources.
fn described(error: impl Into<BoxError>) -> HookError {
    let error = error.into();
    let sources = std::iter::successors(error.source(), |source| source.source());
    let mut texts: Vec<_> = [error.to_string()].into_iter().chain(sources.map(ToString::to_string)).collect();
    texts.dedup();
    HookError::new(texts.join(": "))
}

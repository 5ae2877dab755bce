//! Waits until the branches that a crash has left are finished. The scans and the coordinators do that work.

pub(crate) mod forgetting;
pub(super) mod inquiries;
pub(crate) mod scan;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use futures::{StreamExt as _, stream};
use pactum_core::id::{Cluster, PreparedName, ResourceName, TransactionId};
use pactum_core::participant::BranchKey;
use pactum_timers::sdk::{OTHER_LOGS_LOOK, STALLED_LOOK};
use tokio::time::{Instant, sleep, timeout};

use super::enlister::Enlister;
use super::erased::DynResource;
use super::hook_error::HookError;
use super::state::ParticipantState;

/// The pause between two lists of prepared branches.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// Prepared branches may still hold their locks: they did not end in time, wait for an operator, or cannot be listed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("resource {resource} is not recovered: {problem}")]
pub struct RecoveryError {
    resource: ResourceName,
    pub(crate) problem: String,
    /// The transaction of a branch that is still prepared.
    pub(crate) waiting: Option<TransactionId>,
}

impl RecoveryError {
    /// The resource.
    pub fn resource(&self) -> &ResourceName {
        &self.resource
    }
}

/// Tells whether a transaction has committed, and its branches wait for another service, which is down.
pub(crate) type IsStalled<'a> = &'a (dyn Fn(TransactionId) -> BoxFuture<'a, bool> + Sync);

/// The resources of one participant.
pub(crate) struct Recovery {
    pub(super) shared: Arc<ParticipantState>,
    pub(super) resources: Arc<[Arc<dyn DynResource>]>,
}

impl Recovery {
    /// Waits until the branches have ended that are prepared now. Later ones do not count, so this ends under load.
    /// Neither do stalled ones, if their resource can keep migrations from waiting for them.
    pub(crate) async fn wait(
        &self,
        within: Duration,
        is_stalled: IsStalled<'_>,
    ) -> Result<(), RecoveryError> {
        let each = self.resources.iter().map(|resource| self.wait_at(resource, within, is_stalled));
        try_join_all(each.collect::<Vec<_>>()).await.map(drop)
    }

    async fn wait_at(
        &self,
        resource: &Arc<dyn DynResource>,
        within: Duration,
        is_stalled: IsStalled<'_>,
    ) -> Result<(), RecoveryError> {
        let mut waits_for = String::from("no coordinator is attached");
        let (began, mut left) = (Instant::now(), None);
        let ended = timeout(within, self.ended(resource, is_stalled, &mut left, &mut waits_for)).await;
        let ended = ended.unwrap_or(Err(waits_for));
        if let (Ok(()), Some(cluster)) = (&ended, self.shared.cluster()) {
            // No error: it holds no lock, and a service must be able to start while a remote system is down.
            let caught_up =
                timeout(within.saturating_sub(began.elapsed()), resource.catch_up(&cluster)).await;
            if let Err(error) = caught_up.unwrap_or_else(|_| Err(HookError::new("no answer in time"))) {
                tracing::warn!(resource = %resource.name(), %error, "decided work is still owed");
            }
            timeout(OTHER_LOGS_LOOK.get(), self.warn_of_others(&**resource)).await.ok();
        }
        let waiting = left.and_then(|left| Some(left.first()?.id));
        ended.map_err(|problem| RecoveryError { resource: resource.name().clone(), problem, waiting })
    }

    /// The branches of another log keep their locks too, and no coordinator of ours ends them.
    async fn warn_of_others(&self, resource: &dyn DynResource) {
        let Some(cluster) = self.shared.cluster() else { return };
        let others = resource.examine_all(&cluster, 1).await.map_or_default(|found| found.others);
        for other in others {
            tracing::warn!(
                resource = %resource.name(), cluster = %other.cluster, count = other.count,
                "branches of another decision log are prepared, and keep their locks: `pactum branch list` shows them"
            );
        }
    }

    async fn ended(
        &self,
        resource: &Arc<dyn DynResource>,
        is_stalled: IsStalled<'_>,
        left: &mut Option<BTreeSet<PreparedName>>,
        waits_for: &mut String,
    ) -> Result<(), String> {
        let cluster = Enlister::new(Arc::clone(&self.shared)).wait_for_cluster().await;
        "it has not listed its prepared branches".clone_into(waits_for);
        // Right after the start, the coordinators may still count this service itself as down.
        let mut next_question = Instant::now() + 2 * STALLED_LOOK.get();
        loop {
            if let Some(failure) = self.shared.failure.get() {
                return Err(failure.clone());
            }
            let found = scan::list(&**resource, &cluster).await?.into_iter().map(|found| found.name);
            let found = found.filter(|name| left.as_ref().is_none_or(|left| left.contains(name))).collect();
            let left = left.insert(found);
            let Some(first) = left.first() else { return Ok(()) };
            if left.iter().all(|name| self.is_quarantined(name)) {
                return Err(format!(
                    "branch {first} is in quarantine, and waits for an operator: see `pactum log status` and `pactum branch list`"
                ));
            }
            *waits_for = format!("branch {first} is still prepared ({} in all)", left.len());
            if Instant::now() >= next_question {
                let names: Vec<_> = left.iter().cloned().collect();
                let ids: Vec<_> = names.iter().map(|name| name.id).collect();
                if stream::iter(ids).all(is_stalled).await && resource.cancel_waits_for(&names).await.is_ok()
                {
                    tracing::warn!(
                        resource = %resource.name(), branch = %first, count = names.len(),
                        "branches keep their locks until another service is back: statements that need those locks are cancelled"
                    );
                    let enlister = Enlister::new(Arc::clone(&self.shared));
                    tokio::spawn(cancel_waits(enlister, Arc::clone(resource), cluster, names));
                    return Ok(());
                }
                next_question = Instant::now() + STALLED_LOOK.get();
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    fn is_quarantined(&self, name: &PreparedName) -> bool {
        self.shared.lock_quarantined().contains_key(&BranchKey { id: name.id, branch: name.branch })
    }
}

/// Keeps statements from waiting for these branches, until they have ended or the participant stops.
async fn cancel_waits(
    enlister: Enlister,
    resource: Arc<dyn DynResource>,
    cluster: Cluster,
    mut names: Vec<PreparedName>,
) {
    while !names.is_empty() && timeout(STALLED_LOOK.get(), enlister.stopped()).await.is_err() {
        if let Ok(found) = scan::list(&*resource, &cluster).await {
            names.retain(|name| found.iter().any(|found| found.name == *name));
        }
        resource.cancel_waits_for(&names).await.ok();
    }
}

//! Finds the transactions that cannot end because of an [outage](pactum_core::outage). These are called *stalled*. Also
//! aborts other transactions that wait for a lock of a stalled transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use pactum_core::coordinator::Event;
use pactum_core::deadlock::{LockHolder, LockWait, is_pool};
use pactum_core::id::{Gid, ResourceName};
use pactum_core::outage::Outages;
use pactum_core::outcome::{Decision, LookUpResult};
use pactum_core::vote::{AbortCause, AbortReason};
use pactum_timers::coordinator::LOG_PATIENCE;
use tokio::time::timeout;

use crate::decision_log::DecisionLog;
use crate::lifecycle::Lifecycle;
use crate::shard::Shards;

#[derive(Clone, Debug)]
pub(crate) struct Stalls {
    pub(crate) log: Arc<dyn DecisionLog>,
    pub(crate) shards: Arc<Shards>,
    pub(crate) lifecycle: Arc<Lifecycle>,
}

impl Stalls {
    pub(crate) fn has_outages(&self) -> bool {
        !self.lifecycle.outages.subscribe().borrow().is_empty()
    }

    /// Returns the stalled transactions among `gids`, each with the message of its outage.
    pub(crate) async fn among(&self, mut gids: BTreeSet<Gid>) -> BTreeMap<Gid, Arc<str>> {
        let outages = self.lifecycle.outages.subscribe().borrow().clone();
        let mut stalled = BTreeMap::new();
        if outages.is_empty() || gids.is_empty() {
            return stalled;
        }

        for (gid, outage) in self.shards.stalled(gids.iter().copied().collect()).await {
            gids.remove(&gid);
            stalled.extend(outage.map(|outage| (gid, outage)));
        }
        if !gids.is_empty() {
            stalled.extend(self.of_other_owners(Vec::from_iter(gids), &outages).await);
        }
        stalled
    }

    /// Finds the stalled transactions among those that other coordinators own. Only the log can tell what they are
    /// waiting for.
    async fn of_other_owners(&self, gids: Vec<Gid>, outages: &Outages) -> Vec<(Gid, Arc<str>)> {
        if let Some(outage) = outages.of_log() {
            // The log is down, so judge by each transaction's age. A transaction that began after the outage was
            // declared cannot have been prepared, so only older ones are stalled. An outage is declared after a delay
            // (the patience). Subtract that delay twice, because other coordinators may have declared the outage later
            // than we did.
            let detector = &self.lifecycle.outages;
            let age_min = detector.log_away_for().saturating_sub(detector.patience().saturating_mul(2));
            let now = self.lifecycle.standing().clock.now_millis();
            let is_old = |gid: &Gid| Duration::from_millis(now.saturating_sub(gid.millis())) >= age_min;
            return gids.into_iter().filter(is_old).map(|gid| (gid, Arc::clone(outage))).collect();
        }

        let Ok(Ok(found)) = timeout(LOG_PATIENCE.get(), self.log.look_up(&gids)).await else {
            return Vec::new();
        };
        let stalled = |found| {
            let LookUpResult::Stands(record) = found else { return None };
            let outage = record.branches.iter().find_map(|it| outages.of_branch(&it.branch))?;
            (record.decision == Decision::Commit).then(|| (record.id.gid, Arc::clone(outage)))
        };
        found.into_iter().filter_map(stalled).collect()
    }

    /// Aborts the transactions that wait for a lock of a stalled transaction. Their participants then cancel the
    /// waiting statements.
    pub(crate) async fn abort_waiters(self, resource: ResourceName, waits: Vec<LockWait>) {
        let holder = |wait: &LockWait| match wait.holder {
            LockHolder::Transaction(holder) if !is_pool(holder) => Some(holder),
            LockHolder::Transaction(_) | LockHolder::Session(_) => None,
        };
        let stalled = self.among(waits.iter().filter_map(holder).collect()).await;

        for wait in waits {
            let Some((holder, outage)) = holder(&wait).and_then(|gid| stalled.get_key_value(&gid)) else {
                continue;
            };
            let text = pactum_core::outage::describe_lock(&resource, *holder, outage);
            let reason = AbortReason::caused_by(AbortCause::Outage, &text);
            // Abort the waiting transaction as if it were in a deadlock. Like a deadlock, this wait would not end by
            // itself.
            self.shards.tell(wait.gid, Event::DeadlockFound { gid: wait.gid, branch: wait.branch, reason });
        }
    }
}

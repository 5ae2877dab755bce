//! Finds the transactions that an [outage](pactum_core::outage) has stalled, and aborts those that wait for their locks.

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

    /// The stalled ones of these transactions, each with its outage.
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

    /// Only the log tells what the transactions of other coordinators wait for.
    async fn of_other_owners(&self, gids: Vec<Gid>, outages: &Outages) -> Vec<(Gid, Arc<str>)> {
        if let Some(outage) = outages.of_log() {
            // A transaction that began after the patience had run out was never prepared. Other coordinators may have
            // noticed the outage later than we did, so they get a second patience.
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

    /// Aborts the transactions that wait for a lock of a stalled one. Their participants then cancel the statements.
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
            // As in a deadlock, the wait would not end by itself.
            self.shards.tell(wait.gid, Event::DeadlockFound { gid: wait.gid, branch: wait.branch, reason });
        }
    }
}

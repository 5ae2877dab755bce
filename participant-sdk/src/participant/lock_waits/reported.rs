//! Guesses that there was a deadlock, so that the next one is looked for sooner.
//!
//! A participant is not told why a transaction aborts. But the one that a coordinator has chosen is in the last report: as
//! a waiter at one resource, and as a holder at another.

use std::collections::{BTreeMap, BTreeSet};

use pactum_core::deadlock::{LockHolder, LockWait};
use pactum_core::id::{Gid, ResourceName};
use parking_lot::Mutex;
use tokio::sync::watch;

/// For each resource, the transactions that wait for each other in its last report.
#[derive(Debug, Default)]
pub(crate) struct Reported {
    transactions: Mutex<BTreeMap<ResourceName, BTreeSet<Gid>>>,
    deadlocks: watch::Sender<()>,
}

impl Reported {
    pub(in crate::participant) fn set(&self, resource: &ResourceName, waits: &[LockWait]) {
        let both = |wait: &LockWait| match wait.holder {
            LockHolder::Transaction(holder) => Some([wait.gid, holder]),
            LockHolder::Session(_) => None,
        };
        self.transactions.lock().insert(resource.clone(), waits.iter().filter_map(both).flatten().collect());
    }

    /// Call this for each Abort.
    pub(in crate::participant) fn aborted(&self, resource: &ResourceName, gid: Gid) {
        if self.transactions.lock().get_mut(resource).is_some_and(|reported| reported.remove(&gid)) {
            crate::context::victims::note_abort(gid);
            self.deadlocks.send_replace(());
        }
    }

    /// Changes with each abort that may have ended a deadlock.
    pub(in crate::participant) fn deadlocks(&self) -> watch::Receiver<()> {
        self.deadlocks.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use pactum_core::id::BranchId;

    use super::*;

    #[test]
    fn only_the_abort_of_a_transaction_that_waits_for_another_or_is_waited_for_counts() {
        let (reported, bank) = (Reported::default(), ResourceName::new("bank").unwrap());
        let [waiter, holder, behind_session, other] = [1, 2, 3, 4].map(Gid::last_of);
        let wait = |gid, holder| LockWait { gid, branch: BranchId::new(1), holder };
        let session = LockHolder::Session("a migration".into());
        reported.set(&bank, &[wait(waiter, LockHolder::Transaction(holder)), wait(behind_session, session)]);
        for (gid, counts) in
            [(waiter, true), (waiter, false), (holder, true), (behind_session, false), (other, false)]
        {
            let deadlocks = reported.deadlocks();
            reported.aborted(&bank, gid);
            assert_eq!(deadlocks.has_changed().unwrap(), counts, "{gid}");
        }
    }
}

//! The lock waits that attached participants have reported, for finding deadlocks and for operators.

use std::time::{Duration, Instant};

use pactum_core::deadlock::{self, Deadlock, LockHolder, LockWait, is_pool};
use pactum_core::id::{Gid, InstanceId, ResourceName};
use pactum_core::time::Timestamp;
use parking_lot::Mutex;

#[derive(Debug)]
pub(crate) struct LockWaits {
    waits: Mutex<deadlock::LockWaits>,
    /// The zero point of the timestamps.
    origin: Instant,
}

/// A transaction waits for a lock at a resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LockWaited {
    pub(crate) resource: ResourceName,
    pub(crate) waiting: Gid,
    pub(crate) holder: LockHolder,
    /// Since it was first reported.
    pub(crate) known_for: Duration,
}

impl Default for LockWaits {
    fn default() -> Self {
        Self { waits: Mutex::default(), origin: Instant::now() }
    }
}

impl LockWaits {
    fn now(&self) -> Timestamp {
        Timestamp::from_origin(self.origin.elapsed())
    }

    /// See [`deadlock::LockWaits::report`].
    pub(crate) fn report(
        &self,
        from: InstanceId,
        resource: &ResourceName,
        waits: Vec<LockWait>,
    ) -> Vec<Deadlock> {
        let now = self.now();
        self.waits.lock().report(from, resource, waits, now)
    }

    /// Drops the reports of a participant that has left.
    pub(super) fn forget(&self, from: InstanceId) {
        self.waits.lock().forget(from);
    }

    /// What a transaction waits for now, and who waits for it.
    pub(crate) fn of(&self, gid: Gid) -> Vec<LockWaited> {
        let now = self.now();
        let waits = self.waits.lock();
        let waited = |(resource, wait, first): (&ResourceName, &LockWait, Timestamp)| LockWaited {
            resource: resource.clone(),
            waiting: wait.gid,
            holder: match wait.holder {
                LockHolder::Transaction(gid) if is_pool(gid) => {
                    LockHolder::Session(wait.holder.to_string().into())
                }
                LockHolder::Transaction(_) | LockHolder::Session(_) => wait.holder.clone(),
            },
            known_for: now.since(first),
        };
        // A pool is no transaction that an operator could look up.
        let of_transactions = waits.of(gid, now).filter(|(_, wait, _)| !is_pool(wait.gid));
        let mut all: Vec<LockWaited> = of_transactions.map(waited).collect();
        // Several participants of one database report the same.
        all.sort();
        all.dedup_by(|a, b| (&a.resource, a.waiting, &a.holder) == (&b.resource, b.waiting, &b.holder));
        all
    }
}

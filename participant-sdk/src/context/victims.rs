//! Aborts the transactions that are queued behind the victim of a deadlock, so that hot rows do not deadlock again at once.
//!
//! While a deadlock lasts, other transactions queue up for its rows. If only the victim were aborted, these would take over its
//! locks and form the next deadlock, faster than deadlocks are detected. So the younger transactions that wait for the victim,
//! directly or through others, *give way*: they are aborted too. `client/retry_queue.rs` then lets them run again one at a time.
//!
//! A *run* is one execution of a closure, and has a transaction of its own. A run gives way only if it is certain to be repeated:
//!
//! | State of a run | Meaning | If it is behind a victim | When its closure returns |
//! |---|---|---|---|
//! | Repeatable | The closure is running, and would be repeated. | Aborted, if there is time for another run | Protected |
//! | Protected | The closure would not be repeated, or its commit has begun. | Protected | Protected |
//! | Aborted | The run was aborted for the sake of other transactions. | Aborted | Aborted, and the closure runs again |
//!
//! This affects only speed. The waits are those of the last report, so a run whose wait has just ended may be repeated needlessly.
//!
//! Participants report the lock waits, and applications report their runs. Both write to one table of the whole process, because a
//! participant can be started without a reference to its application.

use std::collections::{BTreeMap, BTreeSet};

use pactum_core::deadlock::{LockHolder, LockWait, is_pool};
use pactum_core::id::Gid;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Asks the coordinator to abort a run.
pub(crate) type Abort = Box<dyn FnOnce() + Send>;

struct Table {
    /// The lock waits that each resource has last reported, as pairs of a waiting transaction and the lock's holder.
    /// The key is the random number in the resource's [`Waits`].
    waits: BTreeMap<u64, Vec<(Gid, Gid)>>,
    runs: BTreeMap<Gid, RunEntry>,
}

struct RunEntry {
    state: RunState,
    /// The younger transactions that were waiting for this run when it was aborted. `None` until then.
    behind: Option<Vec<Gid>>,
}

/// The state of a run. The table at the top of this file explains each one.
enum RunState {
    Repeatable {
        abort: Abort,
        /// After this moment, the total timeout for all runs of the closure leaves too little time for another run.
        until: Option<Instant>,
    },
    Protected,
    Aborted,
}

impl RunState {
    /// Call this for a run that waits for the victim of a deadlock. If the run may still be aborted and repeated, marks
    /// it as aborted, and returns the function that aborts it.
    fn give_way(&mut self, now: Instant) -> Option<Abort> {
        match std::mem::replace(self, Self::Aborted) {
            Self::Repeatable { abort, until } if until.is_none_or(|until| now < until) => Some(abort),
            unchanged @ (Self::Repeatable { .. } | Self::Protected | Self::Aborted) => {
                *self = unchanged;
                None
            }
        }
    }
}

fn table() -> MutexGuard<'static, Table> {
    static TABLE: Mutex<Table> = Mutex::new(Table { waits: BTreeMap::new(), runs: BTreeMap::new() });
    TABLE.lock()
}

/// The lock waits at one resource. They stay in the table until they are replaced, or this guard is dropped.
pub(crate) struct Waits(u64);

impl Waits {
    pub(crate) fn new() -> Self {
        Self(rand::random())
    }

    /// Replaces the resource's reported lock waits. A wait is left out if the lock's holder is not one of Pactum's
    /// transactions.
    pub(crate) fn set(&self, waits: &[LockWait]) {
        let pair = |wait: &LockWait| match wait.holder {
            LockHolder::Transaction(holder) => Some((wait.gid, holder)),
            LockHolder::Session(_) => None,
        };
        table().waits.insert(self.0, waits.iter().filter_map(pair).collect());
    }
}

impl Drop for Waits {
    fn drop(&mut self) {
        table().waits.remove(&self.0);
    }
}

/// Remembers which transactions are waiting for one that is being aborted. A participant calls this when the Abort arrives. The
/// application learns only later that a deadlock was the reason, and by then the waits have ended.
pub(crate) fn note_abort(gid: Gid) {
    let Table { waits, runs } = &mut *table();

    // Skip a run that was aborted only to give way. It has not lost a deadlock itself, so the runs that wait for it are
    // not aborted.
    if let Some(run) = runs.get_mut(&gid).filter(|run| !matches!(run.state, RunState::Aborted)) {
        run.behind.get_or_insert_with(|| younger_behind(gid, waits.values().flatten().copied()));
    }
}

/// Returns the transactions that are younger than the victim, and wait for it directly or through others.
fn younger_behind(victim: Gid, waits: impl Iterator<Item = (Gid, Gid)> + Clone) -> Vec<Gid> {
    // A transaction in the queue of a connection pool may need quite different rows. So that queue is followed only if the victim
    // was waiting for a pool too, which shows that connections are what the transactions compete for.
    let follows_pools = waits.clone().any(|(waiter, holder)| waiter == victim && is_pool(holder));
    let mut waiters_of: BTreeMap<Gid, Vec<Gid>> = BTreeMap::new();
    for (waiter, holder) in waits.filter(|(waiter, _)| follows_pools || !is_pool(*waiter)) {
        waiters_of.entry(holder).or_default().push(waiter);
    }

    let mut behind = BTreeSet::new();
    let mut next = vec![victim];
    while let Some(gid) = next.pop() {
        behind.insert(gid);
        next.extend(waiters_of.remove(&gid).unwrap_or_default());
    }

    // Transaction ids are ordered by the time at which the transactions began, so a greater id is a younger
    // transaction.
    behind.into_iter().filter(|gid| *gid > victim && !is_pool(*gid)).collect()
}

/// One run of a closure. It stays in the table until this guard is dropped.
pub(crate) struct RunGuard(Gid);

impl RunGuard {
    /// Adds a run to the table. Up to the moment `until`, the run may be made to give way by a call of `abort`. A run
    /// without `abort` never gives way.
    pub(crate) fn new(gid: Gid, abort: Option<Abort>, until: Option<Instant>) -> Self {
        let state = abort.map_or(RunState::Protected, |abort| RunState::Repeatable { abort, until });
        table().runs.insert(gid, RunEntry { state, behind: None });
        Self(gid)
    }

    /// Call this when the closure has returned. Returns whether the run was aborted to give way. If it was not, it is
    /// protected from now on.
    pub(crate) fn finish(&self) -> bool {
        let before = table().runs.get_mut(&self.0).map(|run| {
            let next =
                if matches!(run.state, RunState::Aborted) { RunState::Aborted } else { RunState::Protected };
            std::mem::replace(&mut run.state, next)
        });
        matches!(before, Some(RunState::Aborted))
    }

    /// Call this if the run has lost a deadlock. Aborts the younger runs that were waiting for it, if they can be
    /// repeated.
    pub(crate) fn abort_those_behind(&self) {
        let aborts: Vec<Abort> = {
            let (runs, now) = (&mut table().runs, Instant::now());
            let behind = runs.get_mut(&self.0).and_then(|run| run.behind.take()).unwrap_or_default();
            behind.iter().filter_map(|gid| runs.get_mut(gid)?.state.give_way(now)).collect()
        };

        for abort in aborts {
            abort();
        }
    }
}

impl Drop for RunGuard {
    fn drop(&mut self) {
        // Drop the entry after the table's lock is released, because the entry's `Abort` function may hold the last
        // reference to the application.
        let entry = table().runs.remove(&self.0);
        drop(entry);
    }
}

#[cfg(test)]
mod tests {
    use pactum_core::deadlock::pool;
    use pactum_core::id::BranchId;

    use super::*;

    #[test]
    fn only_younger_transactions_that_wait_for_the_loser_are_behind_it() {
        let [old, winner, victim, direct, indirect, other, its_holder] =
            [1, 2, 3, 4, 5, 6, 7].map(Gid::last_of);
        let waits = [
            (winner, victim),
            (victim, winner),
            (direct, victim),
            (old, winner),
            (indirect, old),
            (other, its_holder),
        ];
        assert_eq!(younger_behind(victim, waits.into_iter()), [direct, indirect]);
    }

    #[test]
    fn the_queue_of_a_pool_is_behind_the_loser_only_if_that_waits_for_a_pool() {
        let [winner, victim, queued] = [1, 2, 3].map(Gid::last_of);
        let waits = [(pool(0), victim), (winner, pool(0)), (queued, pool(0)), (pool(1), winner)];
        let behind = |holder| younger_behind(victim, waits.into_iter().chain([(victim, holder)]));
        assert_eq!(behind(winner), []);
        assert_eq!(behind(pool(1)), [queued]);
    }

    #[test]
    fn a_run_that_commits_or_cannot_be_repeated_does_not_give_way() {
        let run =
            |millis, spared_from| RunGuard::new(Gid::last_of(millis), Some(Box::new(|| ())), spared_from);
        let [victim, waiting, committing] = [101, 102, 103].map(|millis| run(millis, None));
        let once = RunGuard::new(Gid::last_of(104), None, None);
        let early = run(105, Some(Instant::now() + std::time::Duration::from_hours(1)));
        let late = run(106, Some(Instant::now()));
        let others = [&waiting, &committing, &once, &early, &late];
        let wait = |run: &RunGuard| LockWait {
            gid: run.0,
            branch: BranchId::new(1),
            holder: LockHolder::Transaction(victim.0),
        };
        let waits = Waits::new();
        waits.set(&others.map(wait));
        note_abort(victim.0);
        drop(waits);
        committing.finish();
        victim.abort_those_behind();
        assert_eq!(others.map(RunGuard::finish), [true, false, false, true, false]);
    }
}

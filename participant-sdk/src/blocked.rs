//! Which runs of closures wait behind the loser of a deadlock, and must give way with it.
//!
//! While a deadlock lasts, other transactions queue up for its rows. If only the loser left, they would take its locks and
//! close the next circle, faster than circles are found. So the younger runs that wait for it, directly or not, are aborted
//! too, if they are certain to be repeated. `application/losers.rs` then lets them in one at a time.
//!
//! Participants note their lock waits here, and applications their runs. The table belongs to the process, because a
//! participant can be started without its application. A wait that has just ended can cost a needless run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use pactum_core::deadlock::{LockHolder, LockWait, is_pool};
use pactum_core::id::Gid;
use tokio::time::Instant;

/// Asks the coordinator to abort a run.
pub(crate) type Abort = Box<dyn FnOnce() + Send>;

struct Table {
    /// Pairs of a waiter and a holder, by the number of their [`Waits`].
    waits: BTreeMap<u64, Vec<(Gid, Gid)>>,
    runs: BTreeMap<Gid, Entry>,
}

#[derive(Default)]
struct Entry {
    /// `None` if the run must not give way.
    abort: Option<Abort>,
    /// From then on, too little time is left to repeat it.
    spared_from: Option<Instant>,
    has_given_way: bool,
    /// The younger transactions that waited behind it when it was aborted.
    behind: Option<Vec<Gid>>,
}

/// No panic is possible while the lock is held.
fn table() -> MutexGuard<'static, Table> {
    static TABLE: Mutex<Table> = Mutex::new(Table { waits: BTreeMap::new(), runs: BTreeMap::new() });
    TABLE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The lock waits at one resource. They count until this is dropped.
pub(crate) struct Waits(u64);

impl Waits {
    pub(crate) fn new() -> Self {
        Self(rand::random())
    }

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

/// Notes who waits behind an aborted transaction. Its application learns the reason only later, when these waits are gone.
pub(crate) fn note_abort(gid: Gid) {
    let Table { waits, runs } = &mut *table();
    if let Some(run) = runs.get_mut(&gid).filter(|run| !run.has_given_way) {
        run.behind.get_or_insert_with(|| younger_behind(gid, waits.values().flatten().copied()));
    }
}

fn younger_behind(loser: Gid, waits: impl Iterator<Item = (Gid, Gid)> + Clone) -> Vec<Gid> {
    // Those that wait for a connection may need other rows. They close the next circle only if pools are what is scarce.
    let is_about_pools = waits.clone().any(|(waiter, holder)| waiter == loser && is_pool(holder));
    let mut by_holder: BTreeMap<Gid, Vec<Gid>> = BTreeMap::new();
    for (waiter, holder) in waits.filter(|(waiter, _)| is_about_pools || !is_pool(*waiter)) {
        by_holder.entry(holder).or_default().push(waiter);
    }
    let mut behind = BTreeSet::new();
    let mut next = vec![loser];
    while let Some(gid) = next.pop() {
        behind.insert(gid);
        next.extend(by_holder.remove(&gid).unwrap_or_default());
    }
    behind.into_iter().filter(|gid| *gid > loser && !is_pool(*gid)).collect()
}

/// A run of a closure. It is in the table until this is dropped.
pub(crate) struct Run(Gid);

impl Run {
    /// Without `abort` it never gives way.
    pub(crate) fn new(gid: Gid, abort: Option<Abort>, spared_from: Option<Instant>) -> Self {
        table().runs.insert(gid, Entry { abort, spared_from, ..Entry::default() });
        Self(gid)
    }

    /// The closure has returned, so the run gives way no longer. Returns whether it has done so.
    pub(crate) fn finish(&self) -> bool {
        let entry = table().runs.get_mut(&self.0).map(|run| (run.abort.take(), run.has_given_way));
        entry.is_some_and(|(_, has_given_way)| has_given_way)
    }

    /// The run has lost a deadlock. Aborts those that give way with it.
    pub(crate) fn abort_those_behind(&self) {
        let mut table = table();
        let behind = table.runs.get_mut(&self.0).and_then(|run| run.behind.take());
        let mut aborts = Vec::new();
        for gid in behind.unwrap_or_default() {
            if let Some(run) = table.runs.get_mut(&gid)
                && run.spared_from.is_none_or(|spared| Instant::now() < spared)
                && let Some(abort) = run.abort.take()
            {
                run.has_given_way = true;
                aborts.push(abort);
            }
        }
        drop(table);
        for abort in aborts {
            abort();
        }
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        let entry = table().runs.remove(&self.0);
        // Outside of the lock: it may hold the last reference to its application.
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
        let [old, winner, loser, direct, indirect, other, its_holder] =
            [1, 2, 3, 4, 5, 6, 7].map(Gid::last_of);
        let waits = [
            (winner, loser),
            (loser, winner),
            (direct, loser),
            (old, winner),
            (indirect, old),
            (other, its_holder),
        ];
        assert_eq!(younger_behind(loser, waits.into_iter()), [direct, indirect]);
    }

    #[test]
    fn the_queue_of_a_pool_is_behind_the_loser_only_if_that_waits_for_a_pool() {
        let [winner, loser, queued] = [1, 2, 3].map(Gid::last_of);
        let waits = [(pool(0), loser), (winner, pool(0)), (queued, pool(0)), (pool(1), winner)];
        let behind = |holder| younger_behind(loser, waits.into_iter().chain([(loser, holder)]));
        assert_eq!(behind(winner), []);
        assert_eq!(behind(pool(1)), [queued]);
    }

    #[test]
    fn a_run_that_commits_or_cannot_be_repeated_does_not_give_way() {
        let run = |millis, spared_from| Run::new(Gid::last_of(millis), Some(Box::new(|| ())), spared_from);
        let [loser, waiting, committing] = [101, 102, 103].map(|millis| run(millis, None));
        let once = Run::new(Gid::last_of(104), None, None);
        let early = run(105, Some(Instant::now() + std::time::Duration::from_hours(1)));
        let late = run(106, Some(Instant::now()));
        let others = [&waiting, &committing, &once, &early, &late];
        let wait = |run: &Run| LockWait {
            gid: run.0,
            branch: BranchId::new(1),
            holder: LockHolder::Transaction(loser.0),
        };
        let waits = Waits::new();
        waits.set(&others.map(wait));
        note_abort(loser.0);
        drop(waits);
        committing.finish();
        loser.abort_those_behind();
        assert_eq!(others.map(Run::finish), [true, false, false, true, false]);
    }
}

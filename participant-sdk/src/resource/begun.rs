//! Tracks the branches that a service has begun here, until they are asked to vote.
//!
//! The coordinator knows a branch from its begin on, so that no work is left out of the commit by mistake.
//! Prepare may therefore arrive while the service still works on the branch, or after it has dropped it. This
//! file knows the branch's state, and so whether it may vote yes:
//!
//! ```text
//!               ┌──────── begin again ────┐
//!               ▼                         │
//!  begin ─▶ in progress ── enlist ──▶ finished: can be prepared
//!               │   └───── leave ───▶ left: has no part in the transaction, votes read-only
//!               └───────── dropped ─▶ left if there was no work to lose, else lost: votes no
//! ```
//!
//! The first hook that prepares or ends a branch removes its entry.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use foldhash::HashMap;
use pactum_core::id::{BranchId, PreparedName, ResourceName, TransactionId};
use pactum_core::vote::{AbortKind, AbortReason};

use super::options::BeginOptions;
use crate::lone_commit::Watch;

/// The branches that were begun at one resource. `L` is an open local transaction.
pub(crate) struct BegunBranches<L> {
    all: Mutex<Entries<L>>,
    /// The options that idempotency keys have named for this database.
    preferred: Mutex<BTreeMap<TransactionId, BeginOptions>>,
}

/// The branches of each transaction, in the order of their begin. Ids are random, and must not decide which work is continued.
struct Entries<L>(HashMap<TransactionId, Vec<Entry<L>>>);

impl<L> Entries<L> {
    fn of(&mut self, id: TransactionId) -> &mut [Entry<L>] {
        self.0.get_mut(&id).map_or(&mut [], |entries| entries)
    }

    /// The other branches of the same transaction.
    fn beside(&mut self, name: &PreparedName) -> impl Iterator<Item = &Entry<L>> {
        self.of(name.id).iter().filter(|entry| entry.branch != name.branch)
    }

    fn get_mut(&mut self, name: &PreparedName) -> Option<&mut Entry<L>> {
        self.of(name.id).iter_mut().find(|entry| entry.branch == name.branch)
    }

    fn remove(&mut self, name: &PreparedName) -> Option<Entry<L>> {
        let entries = self.0.get_mut(&name.id)?;
        let entry = entries.remove(entries.iter().position(|entry| entry.branch == name.branch)?);
        if entries.is_empty() {
            self.0.remove(&name.id);
        }
        Some(entry)
    }
}

struct Entry<L> {
    branch: BranchId,
    work: Work<L>,
    /// Whether later work of its transaction would expect to see its changes.
    is_shared_writer: bool,
    /// Whether it only reads, and would expect to see the changes of other work.
    is_shared_reader: bool,
    /// Whether it is known to read above READ COMMITTED, so that a second reader would see other rows.
    keeps_snapshot: bool,
    watch: Option<Watch>,
}

impl<L> Entry<L> {
    fn writes(&self) -> bool {
        self.is_shared_writer && self.is_open()
    }

    fn is_reader_in_use(&self) -> bool {
        self.is_shared_reader && matches!(self.work, Work::Unfinished(Unfinished::InProgress))
    }

    fn is_open(&self) -> bool {
        matches!(self.work, Work::Finished(_) | Work::Unfinished(Unfinished::InProgress))
    }
}

/// How far the service is with a branch.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Work<L> {
    Finished(L),
    Unfinished(Unfinished),
}

/// A branch that has no finished work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Unfinished {
    /// The service is working on it.
    InProgress,
    /// The service has taken it out: the transaction may commit without its work.
    Left,
    /// The service dropped it without `enlist` or `leave`.
    Lost,
    /// The application stopped waiting for its transaction.
    Abandoned,
    /// The service enlisted it, but it could not be prepared.
    Failed(AbortReason),
}

impl Unfinished {
    /// Why the branch must vote no. `None` if it may vote read-only.
    pub(crate) fn reason(self, resource: &ResourceName) -> Option<AbortReason> {
        let what = match self {
            Self::Left => return None,
            Self::Failed(reason) => return Some(reason),
            Self::InProgress => {
                "is still in progress: commit was requested before the service called enlist()"
            }
            Self::Lost => {
                "has failed, as after an error of a statement, or was dropped without enlist() or leave() outside of a closure"
            }
            Self::Abandoned => "was rolled back, because the application stopped waiting for the transaction",
        };
        let message = format!("work in {resource} {what}");
        Some(AbortReason::new(AbortKind::LocalFailure, &message))
    }
}

impl<L> BegunBranches<L> {
    /// Adds a branch that has no work yet. Call this before the coordinator knows of the branch.
    pub(crate) fn begin(self: &Arc<Self>, name: PreparedName, is_shared_writer: bool) -> InProgress<L> {
        let entry = Entry {
            branch: name.branch,
            work: Work::Unfinished(Unfinished::InProgress),
            is_shared_writer,
            is_shared_reader: false,
            keeps_snapshot: false,
            watch: None,
        };
        debug_assert!(!self.contains(&name), "branch ids are drawn at random");
        self.lock().0.entry(name.id).or_insert_with(|| Vec::with_capacity(1)).push(entry);
        InProgress { begun: Arc::clone(self), name, dropped: Some(Unfinished::Left) }
    }

    /// Gives finished work of the same transaction as `name` back to the service: the oldest that fits.
    pub(crate) fn resume(
        self: &Arc<Self>,
        name: &PreparedName,
        fits: impl Fn(&L) -> bool,
    ) -> Option<(InProgress<L>, L)> {
        let mut begun = self.lock();
        let is_fit = |entry: &&mut Entry<L>| matches!(&entry.work, Work::Finished(local) if fits(local));
        let Entry { branch, work, .. } = begun.of(name.id).iter_mut().find(is_fit)?;
        let Work::Finished(local) = std::mem::replace(work, Work::Unfinished(Unfinished::InProgress)) else {
            return None;
        };
        let name = PreparedName { branch: *branch, ..name.clone() };
        Some((InProgress { begun: Arc::clone(self), name, dropped: Some(Unfinished::Left) }, local))
    }

    /// Shows each finished work of the same transaction as `name` to `look`, until that returns something.
    pub(crate) fn find_finished<T>(
        &self,
        name: &PreparedName,
        mut look: impl FnMut(&mut L) -> Option<T>,
    ) -> Option<T> {
        self.lock().of(name.id).iter_mut().find_map(|entry| match &mut entry.work {
            Work::Finished(local) => look(local),
            Work::Unfinished(_) => None,
        })
    }

    /// Whether this branch misses changes of its own transaction, because another branch has them.
    pub(crate) fn overlaps(&self, name: &PreparedName) -> bool {
        self.lock().beside(name).any(Entry::writes)
    }

    /// Whether a read-only branch of the same transaction is in use, which would miss the changes of this one.
    pub(crate) fn has_open_reader(&self, name: &PreparedName) -> bool {
        self.lock().beside(name).any(Entry::is_reader_in_use)
    }

    /// Whether such a branch has a snapshot, which this one would not share.
    pub(crate) fn has_open_snapshot(&self, name: &PreparedName) -> bool {
        self.lock().beside(name).any(|entry| entry.is_reader_in_use() && entry.keeps_snapshot)
    }

    /// Whether the transaction has a branch here whose changes its later work would expect to see.
    pub(crate) fn has_writer(&self, id: TransactionId) -> bool {
        self.lock().of(id).iter().any(Entry::writes)
    }

    /// Whether the transaction has a branch here that has only read so far, and that its later work would continue.
    pub(crate) fn has_reader(&self, id: TransactionId) -> bool {
        self.lock().of(id).iter().any(|entry| entry.is_shared_reader && entry.is_open())
    }

    /// Whether the transaction has a branch here that its later work would continue.
    #[cfg(feature = "outbox")]
    pub(crate) fn has_begun(&self, id: TransactionId) -> bool {
        self.has_writer(id) || self.has_reader(id)
    }

    /// Why work of the transaction was rolled back here, if some was found unable to go on.
    pub(crate) fn failure(&self, id: TransactionId) -> Option<AbortReason> {
        self.lock().of(id).iter().find_map(|entry| match &entry.work {
            Work::Unfinished(Unfinished::Failed(reason)) => Some(reason.clone()),
            Work::Unfinished(_) | Work::Finished(_) => None,
        })
    }

    /// The transaction's first `begin` takes the level and the lock timeout of these options, unless it names its own.
    #[cfg(feature = "outbox")]
    pub(crate) fn prefer(self: &Arc<Self>, context: &crate::context::Context, options: BeginOptions)
    where
        L: Send + 'static,
    {
        if options != BeginOptions::new() {
            let (begun, id) = (Arc::clone(self), context.id());
            self.lock_preferred().insert(id, options);
            context.at_end(move || {
                begun.lock_preferred().remove(&id);
            });
        }
    }

    pub(crate) fn preferred(&self, id: TransactionId) -> Option<BeginOptions> {
        self.lock_preferred().get(&id).copied()
    }

    fn lock_preferred(&self) -> MutexGuard<'_, BTreeMap<TransactionId, BeginOptions>> {
        self.preferred.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Drops finished work that was not asked to vote. The branch then votes no.
    pub(crate) fn abandon(&self, name: &PreparedName) {
        let dropped = match self.lock().get_mut(name).map(|entry| &mut entry.work) {
            Some(work @ Work::Finished(_)) => {
                std::mem::replace(work, Work::Unfinished(Unfinished::Abandoned))
            }
            Some(Work::Unfinished(_)) | None => return,
        };
        // Outside of the lock.
        drop(dropped);
    }

    /// `None` unless the branch could commit alone.
    pub(crate) fn watch(&self, name: &PreparedName) -> Option<Watch> {
        self.lock().get_mut(name)?.watch.clone()
    }

    /// Takes a branch. If its work is not finished, its service can no longer finish it.
    pub(crate) fn take(&self, name: &PreparedName) -> Option<Work<L>> {
        self.lock().remove(name).map(|entry| entry.work)
    }

    /// Whether the branch was begun here and has not been asked to vote yet.
    pub(crate) fn contains(&self, name: &PreparedName) -> bool {
        self.lock().get_mut(name).is_some()
    }

    /// No panic is possible while the lock is held.
    fn lock(&self) -> MutexGuard<'_, Entries<L>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A branch that a service is working on.
#[must_use = "dropped, the branch may vote no"]
pub(crate) struct InProgress<L> {
    begun: Arc<BegunBranches<L>>,
    name: PreparedName,
    /// The branch's state if this is dropped. `None` once the state is final.
    dropped: Option<Unfinished>,
}

impl<L> InProgress<L> {
    /// Call this before the service starts to work. If this is dropped afterwards, the transaction cannot commit.
    pub(crate) fn may_lose_work(&mut self) {
        self.dropped = Some(Unfinished::Lost);
    }

    /// See [`BegunBranches::has_open_reader`].
    pub(crate) fn only_reads(&self) {
        if let Some(entry) = self.begun.lock().get_mut(&self.name) {
            entry.is_shared_reader = true;
        }
    }

    /// See [`BegunBranches::has_open_snapshot`].
    pub(crate) fn keeps_snapshot(&self) {
        if let Some(entry) = self.begun.lock().get_mut(&self.name) {
            entry.keeps_snapshot = true;
        }
    }

    /// A branch that has only read goes on with work that writes.
    pub(crate) fn writes(&mut self) {
        self.may_lose_work();
        if let Some(entry) = self.begun.lock().get_mut(&self.name) {
            entry.is_shared_writer = true;
            entry.is_shared_reader = false;
        }
    }

    /// Notes that the branch could commit alone.
    pub(crate) fn watch(&self, watch: Watch) {
        if let Some(entry) = self.begun.lock().get_mut(&self.name) {
            entry.watch = Some(watch);
        }
    }

    /// The work is done and now belongs to the transaction.
    ///
    /// # Errors
    /// The branch has ended meanwhile. The caller gets its local transaction back and must roll it back.
    pub(crate) fn finish(mut self, local: L) -> Result<(), L> {
        self.dropped = None;
        match self.begun.lock().get_mut(&self.name) {
            Some(entry) => {
                entry.work = Work::Finished(local);
                Ok(())
            }
            None => Err(local),
        }
    }

    /// Takes the branch out, so that the transaction may commit without it.
    pub(crate) fn leave(mut self) {
        self.dropped = Some(Unfinished::Left);
    }

    /// The work is done but cannot be prepared.
    pub(crate) fn fail(mut self, reason: AbortReason) {
        self.dropped = Some(Unfinished::Failed(reason));
    }

    /// Removes a branch that no coordinator knows.
    pub(crate) fn forget(mut self) {
        self.dropped = None;
        self.begun.lock().remove(&self.name);
    }
}

impl<L> Drop for InProgress<L> {
    fn drop(&mut self) {
        // If the branch has ended meanwhile, there is nothing to change.
        if let Some(how) = self.dropped.take()
            && let Some(entry) = self.begun.lock().get_mut(&self.name)
        {
            entry.work = Work::Unfinished(how);
        }
    }
}

impl<L> fmt::Debug for InProgress<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InProgress").field("name", &self.name).finish_non_exhaustive()
    }
}

impl<L> Default for BegunBranches<L> {
    fn default() -> Self {
        Self { all: Mutex::new(Entries(HashMap::default())), preferred: Mutex::default() }
    }
}

impl<L> fmt::Debug for BegunBranches<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BegunBranches").field("transactions", &self.lock().0.len()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use pactum_core::id::{Cluster, PreparedName, ResourceName};
    use pactum_core::vote::{AbortKind, AbortReason};

    use super::{BegunBranches, Unfinished, Work};
    use crate::testing::branch_context;

    fn name() -> PreparedName {
        branch_context(&Cluster::new("test").unwrap(), Duration::from_secs(1)).name
    }

    #[test]
    fn a_vote_takes_what_the_service_made_of_the_branch() {
        let begun = Arc::new(BegunBranches::default());
        let finished = name();
        assert_eq!(begun.begin(finished.clone(), true).finish("work"), Ok(()));
        assert_eq!(begun.take(&finished), Some(Work::Finished("work")));

        let reason = AbortReason::new(AbortKind::VotedNo, "no");
        let [working, idle, left, lost, failed] = [(); 5].map(|()| name());
        let in_progress = begun.begin(working.clone(), true);
        drop(begun.begin(idle.clone(), true));
        let works = |name: &PreparedName| {
            let mut in_progress = begun.begin(name.clone(), true);
            in_progress.may_lose_work();
            in_progress
        };
        works(&left).leave();
        drop(works(&lost));
        begun.begin(failed.clone(), true).fail(reason.clone());
        for (name, how) in [
            (&working, Unfinished::InProgress),
            (&idle, Unfinished::Left),
            (&left, Unfinished::Left),
            (&lost, Unfinished::Lost),
            (&failed, Unfinished::Failed(reason)),
        ] {
            assert_eq!(begun.take(name), Some(Work::Unfinished(how)));
            assert!(!begun.contains(name));
        }
        drop(in_progress);
        assert!(!begun.contains(&working), "what has ended does not come back");
    }

    #[test]
    fn work_that_ends_after_its_branch_goes_back_to_be_rolled_back() {
        let begun = Arc::new(BegunBranches::default());
        let name = name();
        let in_progress = begun.begin(name.clone(), true);
        begun.take(&name);
        assert_eq!(in_progress.finish("work"), Err("work"));
        assert!(!begun.contains(&name));
    }

    #[test]
    fn a_no_names_the_resource_and_what_was_forgotten() {
        let bank = ResourceName::new("bank-b").unwrap();
        assert_eq!(Unfinished::Left.reason(&bank), None);
        for (how, says) in [(Unfinished::Lost, "enlist()"), (Unfinished::InProgress, "in progress")] {
            let reason = how.reason(&bank).unwrap();
            assert!(reason.message.contains("bank-b") && reason.message.contains(says), "{reason}");
        }
    }
}

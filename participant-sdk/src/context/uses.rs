//! The order in which a program uses its connections. It shows work that would happen at another time than in nested
//! local transactions.

use std::cell::Cell;

use pactum_core::id::{BranchId, ResourceName};

use super::Context;

thread_local! {
    /// How often this thread has used a connection.
    static COUNT: Cell<usize> = const { Cell::new(0) };
}

pub(crate) fn note_use_on_thread() {
    COUNT.set(COUNT.get().wrapping_add(1));
}

/// Sets a flag if this thread uses a connection before the watch is dropped, which a panic does too.
pub(super) struct UseWatch<'a> {
    before: usize,
    has_used: &'a mut bool,
}

impl<'a> UseWatch<'a> {
    pub(super) fn new(has_used: &'a mut bool) -> Self {
        Self { before: COUNT.get(), has_used }
    }
}

impl Drop for UseWatch<'_> {
    fn drop(&mut self) {
        *self.has_used |= COUNT.get() != self.before;
    }
}

#[derive(Debug, Default)]
pub(super) struct Uses {
    /// Counts the borrows and the calls.
    clock: u64,
    /// The branches that the program holds or is beginning, by their numbers, with the time of their last borrow.
    held: Vec<(u64, u64)>,
    last_number: u64,
    /// The guarded branches that were not borrowed yet.
    unused: Vec<Unused>,
    /// The guard of these may have taken the snapshot before a lock in another database.
    begun_early: Vec<BranchId>,
}

#[derive(Debug)]
struct Unused {
    branch: BranchId,
    since: u64,
    has_snapshot: bool,
}

impl Unused {
    /// Whether the program has worked elsewhere since the guard took the snapshot.
    fn has_old_snapshot(&self, now: u64) -> bool {
        self.has_snapshot && now > self.since
    }
}

impl Uses {
    pub(super) fn holds_any(&self) -> bool {
        !self.held.is_empty()
    }

    pub(super) fn note_call(&mut self) {
        self.clock += 1;
    }

    /// A branch takes its snapshot now at the latest. In `helper(&mut *order, &mut *shelf)`, that is before the helper's lock.
    fn is_early(&self, unused: &Unused) -> bool {
        unused.has_old_snapshot(self.clock) || self.held.iter().any(|(_, borrowed)| *borrowed > unused.since)
    }
}

/// The program holds a resource until this is dropped, and could use it at any time.
#[derive(Debug)]
pub(crate) struct Held {
    context: Context,
    number: u64,
}

impl Held {
    pub(crate) fn new(context: &Context) -> Self {
        let uses = &mut context.lock().uses;
        uses.last_number += 1;
        uses.held.push((uses.last_number, 0));
        Self { context: context.clone(), number: uses.last_number }
    }

    pub(crate) fn note_begin(&self, branch: BranchId, has_snapshot: bool) {
        let uses = &mut self.context.lock().uses;
        uses.unused.push(Unused { branch, since: uses.clock, has_snapshot });
    }

    /// The program borrows the connection.
    pub(crate) fn note_use(&self, resource: &ResourceName, branch: BranchId) {
        note_use_on_thread();
        let mut enlisted = self.context.lock();
        enlisted.check_work_after_statements(resource);
        let uses = &mut enlisted.uses;
        let first = uses.unused.extract_if(.., |unused| unused.branch == branch).next();
        if first.is_some_and(|first| uses.is_early(&first)) {
            uses.begun_early.push(branch);
        }
        uses.clock += 1;
        if let Some((_, borrowed)) = uses.held.iter_mut().find(|(number, _)| *number == self.number) {
            *borrowed = uses.clock;
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.context.lock().uses.held.retain(|(number, _)| *number != self.number);
    }
}

impl Context {
    /// Statements of `at_commit` run in the branch now. If they get a fresh snapshot, as they would in a local transaction,
    /// a later borrow is not the branch's first use.
    pub(crate) fn note_statements_run(&self, branch: BranchId) {
        let uses = &mut self.lock().uses;
        uses.unused.retain(|unused| unused.branch != branch || unused.has_old_snapshot(uses.clock));
    }

    /// Whether a lock may have been taken elsewhere between the branch's snapshot and its first statement.
    pub(crate) fn was_begun_early(&self, branch: BranchId) -> bool {
        self.lock().uses.begun_early.contains(&branch)
    }
}

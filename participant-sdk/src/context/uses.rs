//! The order in which a strict program uses its connections. It shows work that would happen at another time than in nested
//! local transactions.

use std::cell::Cell;

use pactum_core::id::{BranchId, ResourceName};

use super::Context;

thread_local! {
    /// How often this thread has used a connection.
    static COUNT: Cell<usize> = const { Cell::new(0) };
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
    /// The branches that were begun since the last use.
    unused: Vec<BranchId>,
    /// Between the begin and the first use of these, another branch was used.
    begun_early: Vec<BranchId>,
    /// Whether `at_commit` was called.
    has_statements: bool,
}

impl Context {
    pub(crate) fn note_begin(&self, branch: BranchId) {
        self.lock().uses.unused.push(branch);
    }

    /// `has_statements`: the resource has some of `at_commit`, perhaps from an earlier call.
    pub(crate) fn note_use(&self, resource: &ResourceName, branch: BranchId, has_statements: bool) {
        COUNT.set(COUNT.get().wrapping_add(1));
        let mut enlisted = self.lock();
        let uses = &mut enlisted.uses;
        uses.begun_early.extend(uses.unused.drain(..).filter(|unused| *unused != branch));
        if has_statements || uses.has_statements {
            let problem = format!(
                "work in {resource} would run before the statements that were given to at_commit, without their rows and \
                 locks: call at_commit after all other work"
            );
            enlisted.spoil(problem.into());
        }
    }

    /// `is_beside_branch`: a connection to this resource is still in use, and may be inside a savepoint.
    pub(crate) fn note_statements(&self, resource: &ResourceName, is_beside_branch: bool) {
        let mut enlisted = self.lock();
        enlisted.uses.has_statements = true;
        if is_beside_branch {
            let problem =
                format!("a branch of {resource} was still in use: call at_commit after it is dropped");
            enlisted.spoil(problem.into());
        }
    }

    /// Whether a lock may have been taken elsewhere between the branch's begin and its first statement.
    pub(crate) fn was_begun_early(&self, branch: BranchId) -> bool {
        self.lock().uses.begun_early.contains(&branch)
    }
}

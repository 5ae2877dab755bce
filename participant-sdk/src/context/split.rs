//! Refuses *split work*: a transaction has two local transactions in one database, which do not see each other's changes.
//!
//! The names of the branches show this, so no database is asked. Whether that
//! does harm cannot be known: an UPDATE that has missed a row of the other branch looks like one that rightly finds none.

use pactum_core::id::{Branch, ResourceName};
use pactum_core::vote::{AbortKind, AbortReason};

use super::{Context, Enlisted};

impl Context {
    /// Makes the transaction abort, because a `begin` cannot continue an earlier branch of this process. Returns the reason.
    pub(crate) fn refuse_overlap(&self, resource: &ResourceName) -> AbortReason {
        let cause = "the first is still in use, or has another isolation level. Drop it before the next begin, or say \
             with `BeginOptions::separate` that this is intended";
        let problem = describe(resource, cause);
        self.set_rollback_only(&problem);
        AbortReason::new(AbortKind::LocalFailure, &problem)
    }
}

impl Enlisted {
    /// Compares a new branch with the known ones.
    pub(super) fn look_for_split(&mut self, new: &Branch) {
        if !self.has_separate_branches && self.branches.iter().any(|known| new.is_split_from(known)) {
            let cause = "two processes or two sessions of a gateway have worked there. Give a service all its work in one call, or \
                 begin the transaction with `separate_branches()`";
            self.set_rollback_only(&describe(&new.resource, cause));
        }
    }
}

fn describe(resource: &ResourceName, cause: &str) -> String {
    format!(
        "the work in {resource} is split between two local transactions, which do not see each other's changes: {cause}"
    )
}

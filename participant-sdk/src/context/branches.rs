//! The branches that have enlisted. The commit must name all of them (law 9).
//!
//! *Split work* is refused here: two local transactions in one database, which do not see each other's changes. The names of
//! the branches show this, so no database is asked. Whether it does harm cannot be known: an UPDATE that has missed a row of
//! the other branch looks like one that rightly finds none.

use pactum_core::id::{Branch, BranchId, CALLS_MAX, ResourceName};
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_proto::headers::BRANCHES_MAX;
use tokio::sync::oneshot;

use super::failure::incomplete;
use super::state::{Context, Parts};

#[derive(Default)]
pub(super) struct Branches {
    /// In the order of their begin.
    all: Vec<Branch>,
    /// Whether the transaction has declared that its work may be split.
    may_be_split: bool,
    /// Closed when the branch that was begun last has enlisted.
    enlisting: Option<oneshot::Receiver<()>>,
    /// Whether commit or abort has read the branches. Later ones would not be named.
    is_closed: bool,
    /// Whether a local transaction has begun with a reader that a writer could continue.
    has_reader: bool,
}

/// What commit needs to know about the branches.
#[derive(Clone, Debug)]
pub(crate) struct BranchSet {
    /// Every known branch. In the order of their begin if some have not enlisted, so that the coordinator cannot know it.
    pub(crate) branches: Vec<Branch>,
    /// Whether other branches may have enlisted.
    pub(crate) may_miss: bool,
    /// Why the transaction can only abort.
    pub(crate) broken: Option<AbortReason>,
}

impl Branches {
    pub(super) fn new(may_be_split: bool) -> Self {
        Self { may_be_split, ..Self::default() }
    }

    pub(super) fn all(&self) -> &[Branch] {
        &self.all
    }

    pub(super) fn sorted(&self) -> Vec<Branch> {
        let mut branches = self.all.clone();
        branches.sort();
        branches
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed
    }

    pub(super) fn has_reader(&self) -> bool {
        self.has_reader
    }
}

impl Parts {
    pub(super) fn add_branch(&mut self, branch: Branch) {
        let Branches { all, may_be_split, .. } = &mut self.branches;
        if all.contains(&branch) {
            return;
        }
        let is_for_call = branch.id.is_for_call();
        let (limit, what) =
            if is_for_call { (CALLS_MAX, "further calls") } else { (BRANCHES_MAX, "branches") };
        if all.iter().filter(|known| known.id.is_for_call() == is_for_call).count() == limit {
            return self.failure.note(incomplete(&format!("more than {limit} {what} enlisted")));
        }
        if !*may_be_split && all.iter().any(|known| branch.is_split_from(known)) {
            let cause = "two processes or two sessions of a gateway have worked there. Give a service all its work in one call, or \
                 begin the transaction with `separate_branches()`";
            self.failure.set_rollback_only(incomplete(&describe_split(&branch.resource, cause)));
        }
        all.push(branch);
    }
}

impl Context {
    /// Adds a branch that this process has enlisted.
    pub(crate) fn record_own(&self, branch: Branch) {
        self.lock().add_branch(branch);
    }

    /// Adds a branch that no coordinator was told of. Returns false if commit or abort was called before.
    pub(crate) fn record_declared(&self, branch: Branch) -> bool {
        let mut parts = self.lock();
        if !parts.branches.is_closed {
            parts.add_branch(branch);
        }
        !parts.branches.is_closed
    }

    /// Whether another branch than this one is known.
    pub(crate) fn has_other_branch(&self, id: BranchId) -> bool {
        self.lock().branches.all.iter().any(|branch| branch.id != id)
    }

    /// Lets branches that are begun at once enlist in the order of these calls, which becomes their commit order. Wait for
    /// the future, and keep its result until the branch has enlisted.
    pub(crate) fn turn_to_enlist(&self) -> impl Future<Output = oneshot::Sender<()>> + use<> {
        let (turn, over) = oneshot::channel();
        let earlier = self.lock().branches.enlisting.replace(over);
        async move {
            if let Some(earlier) = earlier {
                earlier.await.ok();
            }
            turn
        }
    }

    /// Whether a branch has [asked for its turn](Self::turn_to_enlist). A coordinator may know it before this context does.
    pub(crate) fn has_begun_to_enlist(&self) -> bool {
        self.lock().branches.enlisting.is_some()
    }

    /// What commit and abort need to know about the branches.
    pub(crate) fn branch_set(&self) -> BranchSet {
        let mut parts = self.lock();
        parts.branches.is_closed = true;
        let has_declared = parts.branches.all.iter().any(|branch| branch.id.works_at_vote());
        BranchSet {
            branches: if has_declared { parts.branches.all.clone() } else { parts.branches.sorted() },
            may_miss: parts.calls.has_unanswered(),
            broken: parts.why_not_commit(),
        }
    }

    /// Whether commit or abort was called.
    pub(crate) fn is_closed(&self) -> bool {
        self.lock().branches.is_closed
    }

    /// Whether the transaction aborts if the answer to this call is lost: commit would not name a branch then (law 9).
    /// The application's own context belongs to no call.
    pub(crate) fn would_be_missed(&self) -> bool {
        self.is_own() || !self.lock().branches.all.is_empty()
    }

    /// A local transaction has begun with a reader that a writer could continue.
    pub(crate) fn note_reader(&self) {
        self.lock().branches.has_reader = true;
    }

    /// Makes the transaction abort, because a `begin` cannot continue an earlier branch of this process. Returns the reason.
    pub(crate) fn refuse_overlap(&self, resource: &ResourceName) -> AbortReason {
        let cause = "the first is still in use, or has another isolation level. Drop it before the next begin, or say \
             with `BeginOptions::separate` that this is intended";
        let problem = describe_split(resource, cause);
        self.set_rollback_only(&problem);
        AbortReason::new(AbortKind::LocalFailure, &problem)
    }

    /// Whether the transaction is known to have a branch of this resource.
    #[cfg(feature = "outbox")]
    pub(crate) fn has_used(&self, resource: &ResourceName) -> bool {
        self.lock().branches.all.iter().any(|branch| branch.resource == *resource)
    }

    /// Whether this resource was begun first, so that it commits last.
    #[cfg(feature = "outbox")]
    pub(crate) fn is_outermost(&self, resource: &ResourceName) -> bool {
        let parts = self.lock();
        parts
            .branches
            .all
            .iter()
            .find(|branch| !branch.id.is_remote() && !branch.id.is_of_store())
            .is_some_and(|first| first.resource == *resource)
    }

    /// Gives a resource that has only waiting statements the outermost place in the commit order.
    #[cfg(feature = "outbox")]
    pub(crate) fn commit_last(&self, resource: &ResourceName) {
        self.lock()
            .branches
            .all
            .sort_by_key(|branch| branch.resource != *resource || !branch.id.works_at_vote());
    }
}

fn describe_split(resource: &ResourceName, cause: &str) -> String {
    format!(
        "the work in {resource} is split between two local transactions, which do not see each other's changes: {cause}"
    )
}

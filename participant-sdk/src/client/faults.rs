//! The faults that a test has ordered for the next commits.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;

/// What happens to a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// The transaction aborts. A closure does not run again.
    Abort,
    /// The transaction commits, and the service gets [`CommitError::Unknown`](crate::error::CommitError::Unknown). If it cannot
    /// commit, the service is told of the abort as usual.
    UnknownCommitted,
    /// The transaction aborts, and the service gets [`CommitError::Unknown`](crate::error::CommitError::Unknown).
    UnknownAborted,
}

/// Makes commits of one Pactum for tests fail. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Faults {
    pub(crate) waiting: Arc<Mutex<VecDeque<Fault>>>,
}

impl std::panic::UnwindSafe for Faults {}
impl std::panic::RefUnwindSafe for Faults {}

impl Faults {
    /// Applies the fault to the next commit or submit. Several faults apply in their order, to one commit each.
    ///
    /// A transaction does not use up a fault if it has no branch, or aborts before its commit.
    pub fn next_commit(&self, fault: Fault) {
        self.waiting.lock().push_back(fault);
    }

    /// How many faults have not been applied yet.
    pub fn unused(&self) -> usize {
        self.waiting.lock().len()
    }

    pub(crate) fn take(&self) -> Option<Fault> {
        self.waiting.lock().pop_front()
    }
}

//! One view of several databases, in which each transaction is whole or absent.
//!
//! 1. **Hold**: the log accepts no decision. Commits wait; they do not abort.
//! 2. **Drain**: list the prepared branches, and wait until those with a commit have ended. One list is enough, since all
//!    branches are prepared before their commit is written. A last branch ends together with that write.
//! 3. **Take** a snapshot in each database.
//! 4. **Prove** that the hold has lasted until now. A server ends the hold of a reader that stands still.
//!
//! This module has the rule of the drain. `checks/tests/snapshot` explores all steps, and `snapshots.rs` in the log's crate
//! runs them.

use crate::majority::majority;

/// What a log, or one of its servers, shows of a transaction that has a prepared branch.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Standing {
    /// It has the commit. The drain waits for the branch.
    Committed,
    /// It has no commit, and has lost none. So no branch commits while the hold lasts.
    NotCommitted,
    /// It may have lost or forgotten a commit, or its servers disagree. Waiting under the hold would not help.
    Unclear,
}

impl Standing {
    /// Of a log on `servers`, from the answers of those that are held. Any other server may have the commit, or get it.
    pub fn of_servers(servers: usize, held: &[Self]) -> Self {
        let has_majority =
            |standing: &Self| held.iter().filter(|it| *it == standing).count() >= majority(servers);
        [Self::Committed, Self::NotCommitted].into_iter().find(has_majority).unwrap_or(Self::Unclear)
    }
}

//! In which order branches are asked to vote.
//!
//! Most branches have their locks before the commit, and are asked at once. Some take them only at their vote. If these
//! were asked at once, two transactions could each get a lock at one resource, and wait for the other's. So resources with
//! such work are *ordered*: each is asked when those with a smaller name have voted.
//!
//! The other branches of an ordered resource wait too, since its statements may run in any of them. Its submitted
//! operations have a local transaction each, and run in the order of their ids.

use std::collections::BTreeSet;

use super::{BranchState, Transaction};
use crate::id::{BranchId, ResourceName};

/// Ordered branches with the same turn are asked together.
pub(super) type Turn = (ResourceName, Option<BranchId>);

impl BranchState {
    /// `None` if it has voted, or is not ordered.
    fn turn(&self) -> Option<Turn> {
        (self.is_ordered && !self.has_voted())
            .then(|| (self.branch.resource.clone(), self.operation().map(|_| self.branch.id)))
    }

    /// Whether its vote is awaited in this turn.
    pub(super) fn is_asked_in(&self, turn: Option<&Turn>) -> bool {
        !self.has_voted() && (!self.is_ordered || self.turn().as_ref() == turn)
    }
}

impl Transaction {
    /// Orders the resources of branches that work at their vote, and those that are named.
    pub(super) fn order_branches(&mut self, named: &BTreeSet<ResourceName>) {
        let at_vote = self.branches.work().filter(|state| state.branch.id.works_at_vote());
        let at_vote: smallvec::SmallVec<ResourceName, 2> =
            at_vote.map(|state| state.branch.resource.clone()).collect();
        for state in self.branches.work_mut() {
            state.is_ordered =
                at_vote.contains(&state.branch.resource) || named.contains(&state.branch.resource);
        }
    }

    /// The first turn in which a vote is missing.
    pub(super) fn turn(&self) -> Option<Turn> {
        self.branches.work().filter_map(BranchState::turn).min()
    }
}

//! Keeps the [commit order](crate::commit_order): a branch is told to commit only when those inside it have ended.
//!
//! A branch that does not answer is *overtaken* when an operator says so, or when a bounded wait is over. That is worth its risk
//! only if it frees locks. So if the outer branch could not commit either, as when one service has both and was down, the order
//! holds again.

use std::sync::Arc;

use smallvec::SmallVec;

use super::{BranchState, State, Step, Transaction};
use crate::commit_order::{CommitOrder, Nesting};
use crate::id::{BranchId, ResourceName};
use crate::vote::Evidence;

impl BranchState {
    /// Whether outer branches wait for it. A last branch has committed with the record.
    fn is_awaited(&self) -> bool {
        self.outcome.is_none()
            && !self.is_overtaken
            && !self.evidence().is_some_and(Evidence::is_of_last_branch)
    }

    /// Whether it must wait for the branch at this depth.
    pub(super) fn is_outside(&self, awaited: Option<u8>) -> bool {
        self.depth.is_some() && self.depth < awaited
    }
}

impl Transaction {
    /// Fixes the order, from the list in the request.
    ///
    /// Branches enlist when they begin, which says more than a list that a caller has put together. So the list only places
    /// the others among them. A resource with statements has one place, since these may run in any of its branches.
    pub(super) fn nest(&mut self, mut nesting: Nesting) {
        let listed: SmallVec<[&BranchState; 4]> =
            nesting.branches.iter().filter_map(|id| self.branches.get(*id)).collect();
        let mut enlisted = listed.clone();
        enlisted.retain(|state| state.depth.is_some());
        enlisted.sort_by_key(|state| std::cmp::Reverse(state.depth));
        let begun: SmallVec<[&BranchState; 4]> = listed
            .iter()
            .filter_map(|state| if state.depth.is_some() { enlisted.pop() } else { Some(*state) })
            .collect();
        let mut nested = begun.clone();
        nested.sort_by_cached_key(|state| begun.iter().position(|first| self.share_a_place(first, state)));
        nesting.branches = nested.iter().map(|state| state.branch.id).collect();
        drop((listed, enlisted, begun, nested));
        if nesting != Nesting::of(&self.details) {
            nesting.store(Arc::make_mut(&mut self.details));
        }
        self.set_depths(&nesting);
    }

    fn share_a_place(&self, one: &BranchState, other: &BranchState) -> bool {
        let is_here = |state: &BranchState| state.branch.resource == one.branch.resource;
        one.branch.id == other.branch.id
            || is_here(other)
                && self.branches.iter().any(|state| is_here(state) && state.branch.id.works_at_vote())
    }

    pub(super) fn set_depths(&mut self, nesting: &Nesting) {
        self.commit_order = nesting.order;
        for state in self.branches.iter_mut() {
            state.depth = (0..=u8::MAX)
                .zip(&nesting.branches)
                .find(|(_, id)| **id == state.branch.id)
                .map(|(depth, _)| depth);
        }
    }

    /// Whether no branch must commit before this one.
    pub(in crate::coordinator) fn commits_first(&self, id: BranchId) -> bool {
        self.branches.get(id).is_some_and(|state| {
            self.branches
                .iter()
                .all(|other| !state.is_outside(other.depth) || self.share_a_place(state, other))
        })
    }

    /// The depth of the branch whose turn it is to commit.
    pub(super) fn awaited(&self) -> Option<u8> {
        let awaited =
            self.branches.iter().filter(|state| self.state == State::Committing && state.is_awaited());
        awaited.filter_map(|state| state.depth).max()
    }

    /// Starts the wait for the branch whose turn it is.
    pub(super) fn begin_turn(&mut self, step: &Step<'_>) {
        let awaited = self.awaited();
        let holds_others =
            self.branches.iter().any(|state| state.outcome.is_none() && state.is_outside(awaited));
        self.overtake_at =
            (holds_others && self.commit_order == CommitOrder::Bounded).then(|| step.now + CommitOrder::WAIT);
    }

    /// The awaited branch has ended, or was overtaken.
    pub(super) fn pass_turn(&mut self, step: &mut Step<'_>) {
        self.begin_turn(step);
        if let awaited @ Some(_) = self.awaited() {
            (self.attempts, self.retry_at) = (0, None);
            self.send_decisions_to(|state| state.depth == awaited, step);
        }
    }

    /// The awaited branch has not ended in time.
    pub(super) fn overtake(&mut self, step: &mut Step<'_>) {
        let awaited = self.awaited();
        for state in self.branches.iter_mut().filter(|state| awaited.is_some() && state.depth == awaited) {
            state.is_overtaken = true;
            if !std::mem::replace(&mut self.has_overtaken, true) {
                step.overtaken.push_back((self.id, state.branch.clone()));
            }
        }
        self.pass_turn(step);
    }

    /// An operator lets this branch overtake all that it waits for.
    pub(in crate::coordinator) fn unblock(&mut self, id: BranchId, step: &mut Step<'_>) {
        #[cfg(pactum_mutants)]
        if step.config.plays(crate::coordinator::Mutant::UnblocksInSilence) {
            self.has_overtaken = true;
        }
        while self.is_blocked(id) {
            self.overtake(step);
        }
    }

    fn is_blocked(&self, id: BranchId) -> bool {
        self.branches.get(id).is_some_and(|state| state.outcome.is_none() && state.is_outside(self.awaited()))
    }

    /// The resource could not commit until now. If it has the outermost branch that is left, nothing was gained, and the
    /// wait begins anew.
    pub(super) fn restore_order(&mut self, resource: &ResourceName, step: &Step<'_>) {
        let before = self.awaited();
        let left = self.branches.iter().filter(|state| state.outcome.is_none() && state.depth.is_some());
        if left
            .min_by_key(|state| state.depth)
            .is_some_and(|outermost| outermost.branch.resource == *resource)
        {
            for state in self.branches.iter_mut().filter(|state| state.outcome.is_none()) {
                state.is_overtaken &= state.branch.resource == *resource;
            }
        }
        if self.awaited() != before {
            self.begin_turn(step);
        }
    }
}

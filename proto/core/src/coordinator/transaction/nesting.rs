//! Keeps the [commit order](crate::commit_order): a branch is told to commit only when those inside it have ended.
//!
//! A branch that does not answer is *overtaken* when an operator says so, or when a bounded wait is over. That is worth its risk
//! only if it frees locks. So if the outer branch could not commit either, as when one service has both and was down, the order
//! holds again. Overtaken branches of one resource keep their order among themselves, since it decides which write wins.

use std::cmp::Reverse;
use std::sync::Arc;

use smallvec::SmallVec;

use super::{BranchState, State, Step, Transaction};
use crate::commit_order::{CommitOrder, Nesting};
use crate::id::{BranchId, ResourceName};
use crate::vote::Evidence;

impl BranchState {
    /// Whether it has yet to commit. A last branch has committed with the record.
    fn is_pending(&self) -> bool {
        self.outcome.is_none() && !self.evidence().is_some_and(Evidence::is_of_last_branch)
    }

    /// Whether outer branches wait for it.
    fn is_awaited(&self) -> bool {
        self.is_pending() && !self.is_overtaken
    }

    /// Whether it was overtaken, and has not been told to commit.
    pub(super) fn is_passed_over(&self) -> bool {
        self.is_overtaken && self.attempts == 0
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
        nesting.branches.retain(|id| !self.branches.is_call(*id));
        let listed: SmallVec<[&BranchState; 4]> =
            nesting.branches.iter().filter_map(|id| self.branches.get(*id)).collect();
        let mut enlisted = listed.clone();
        enlisted.retain(|state| state.rank.is_some());
        enlisted.sort_by_key(|state| Reverse(state.rank));
        let begun: SmallVec<[&BranchState; 4]> = listed
            .iter()
            .filter_map(|state| if state.rank.is_some() { enlisted.pop() } else { Some(*state) })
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

    pub(in crate::coordinator) fn commit_oldest_first(&mut self, id: BranchId) {
        if let Some(state) = self.branches.get_mut(id) {
            state.is_oldest_first = true;
        }
    }

    /// The branches of this one's resource that can have a place.
    fn siblings<'a>(&'a self, state: &'a BranchState) -> impl Iterator<Item = &'a BranchState> {
        let placed = self.branches.work().filter(|other| !other.branch.id.is_remote());
        placed.filter(|other| other.branch.resource == state.branch.resource)
    }

    /// Whether it is one of several branches of a resource that needs the oldest first.
    fn is_in_sequence(&self, state: &BranchState) -> bool {
        !state.branch.id.is_remote()
            && self.siblings(state).count() > 1
            && self.siblings(state).any(|other| other.is_oldest_first)
    }

    /// Completes the order before it is proposed, when the kinds of all resources are known. A sequence takes the place of its
    /// first branch. If that has none, it goes around all others, so that no lock waits for it. Either way, a last branch stays
    /// the innermost.
    pub(super) fn put_oldest_first(&mut self) {
        if !self.branches.work().any(|state| state.is_oldest_first && self.is_in_sequence(state)) {
            return;
        }
        let placed = self.branches.work().filter(|state| state.depth.is_some() || self.is_in_sequence(state));
        let mut nested: Vec<&BranchState> = placed.collect();
        let begun = |state: &BranchState| (state.depth, state.rank);
        nested.sort_by_cached_key(|state| {
            let first = self.siblings(state).map(begun).min().filter(|_| self.is_in_sequence(state));
            (first.unwrap_or(begun(state)), Reverse(begun(state)))
        });
        let order =
            if self.commit_order == CommitOrder::None { CommitOrder::Unlimited } else { self.commit_order };
        let nesting = Nesting::new(order, nested.iter().map(|state| state.branch.id));
        nesting.store(Arc::make_mut(&mut self.details));
    }

    fn share_a_place(&self, one: &BranchState, other: &BranchState) -> bool {
        let is_here = |state: &BranchState| state.branch.resource == one.branch.resource;
        one.branch.id == other.branch.id
            || is_here(other)
                && self.branches.work().any(|state| is_here(state) && state.branch.id.works_at_vote())
    }

    pub(super) fn set_depths(&mut self, nesting: &Nesting) {
        self.commit_order = nesting.order;
        for state in self.branches.work_mut() {
            state.depth = (0..=u8::MAX)
                .zip(&nesting.branches)
                .find(|(_, id)| **id == state.branch.id)
                .map(|(depth, _)| depth);
        }
    }

    /// Whether no branch must commit before this one.
    pub(in crate::coordinator) fn commits_first(&self, id: BranchId) -> bool {
        self.branches.get(id).filter(|_| !self.branches.is_call(id)).is_some_and(|state| {
            self.branches
                .work()
                .all(|other| !state.is_outside(other.depth) || self.share_a_place(state, other))
        })
    }

    /// The depth of the branch whose turn it is to commit.
    pub(super) fn awaited(&self) -> Option<u8> {
        let awaited =
            self.branches.work().filter(|state| self.state == State::Committing && state.is_awaited());
        awaited.filter_map(|state| state.depth).max()
    }

    /// The depth of the innermost branch that waits for another resource.
    fn first_held(&self) -> Option<u8> {
        let depth = Some(self.awaited()?);
        let awaited = self.branches.work().find(|state| state.depth == depth)?;
        let held = self.branches.work().filter(|state| state.outcome.is_none() && state.is_outside(depth));
        held.filter(|state| state.branch.resource != awaited.branch.resource)
            .filter_map(|state| state.depth)
            .max()
    }

    /// Starts the wait for the branch whose turn it is.
    pub(super) fn begin_turn(&mut self, step: &Step<'_>) {
        let ends = self.commit_order == CommitOrder::Bounded && self.first_held().is_some();
        self.overtake_at = ends.then(|| step.now + CommitOrder::WAIT);
    }

    /// The awaited branch has ended, or was overtaken.
    pub(super) fn pass_turn(&mut self, step: &mut Step<'_>) {
        self.begin_turn(step);
        if let awaited @ Some(_) = self.awaited() {
            (self.attempts, self.retry_at) = (0, None);
            self.send_decisions_to(|state| state.depth == awaited || state.is_passed_over(), step);
        }
    }

    /// The awaited branch has not ended in time.
    pub(super) fn end_bounded_wait(&mut self, step: &mut Step<'_>) {
        self.overtake_at = None;
        if let Some(depth) = self.first_held() {
            self.overtake(depth, step);
        }
    }

    /// Gives the turn to the branch at this depth.
    fn overtake(&mut self, depth: u8, step: &mut Step<'_>) {
        let awaited = self.awaited();
        for state in self.branches.work_mut().filter(|state| state.is_awaited() && state.depth > Some(depth))
        {
            state.is_overtaken = true;
            if state.depth == awaited && !std::mem::replace(&mut self.has_overtaken, true) {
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
        if self.branches.get(id).is_some_and(|state| state.outcome.is_none() && self.is_blocked(state))
            && let Some(state) = self.branches.get_mut(id)
            && let Some(depth) = state.depth
        {
            // Otherwise it would stay queued.
            state.is_overtaken = false;
            self.overtake(depth, step);
        }
    }

    /// Whether it was overtaken together with an inner branch of its resource, and still waits for that.
    pub(super) fn is_queued(&self, state: &BranchState) -> bool {
        state.is_overtaken
            && self.siblings(state).any(|inner| inner.is_pending() && state.is_outside(inner.depth))
    }

    pub(super) fn is_blocked(&self, state: &BranchState) -> bool {
        state.is_outside(self.awaited()) || self.is_queued(state)
    }

    /// The resource could not commit until now. If it has the outermost branch that is left, nothing was gained, and the
    /// wait begins anew.
    pub(super) fn restore_order(&mut self, resource: &ResourceName, step: &Step<'_>) {
        let before = self.awaited();
        let left = self.branches.work().filter(|state| state.outcome.is_none() && state.depth.is_some());
        if left
            .min_by_key(|state| state.depth)
            .is_some_and(|outermost| outermost.branch.resource == *resource)
        {
            for state in self.branches.work_mut().filter(|state| state.outcome.is_none()) {
                state.is_overtaken &= state.branch.resource == *resource;
            }
        }
        if self.awaited() != before {
            self.begin_turn(step);
        }
    }
}

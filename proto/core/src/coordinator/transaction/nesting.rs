//! Keeps the [commit order](crate::commit_order) in phase 2: a branch is told to commit only when those inside it have ended.
//!
//! The branches are nested like local transactions. The branch that was begun first is the outermost, and has the *depth* 0. The
//! innermost branch commits first, and then the turn passes outwards. A branch without a depth commits at once.
//!
//! After the decision to commit, each branch with a depth is in one of these states:
//!
//! | State | Meaning | Is Commit sent? | Becomes |
//! |---|---|---|---|
//! | waiting | A branch inside it has the turn. | no | current, when the inner branches have ended or were overtaken |
//! | current | The branch has the turn, as the innermost one that has not ended and was not overtaken. | yes | ended, or overtaken |
//! | overtaken | Outer branches no longer wait for it. | yes, after the inner branches of its own resource | ended, or see below |
//! | ended | The branch has committed, or has a heuristic outcome. | no | |
//!
//! A branch that does not answer is overtaken if an operator says so, or if the order is `Bounded` and its wait is over. The outer
//! branches then release their locks, at the risk that other transactions see a part of the commit. That risk is pointless if the
//! outermost branch could not commit either, for example because one service has both branches and was down. So when the outermost
//! branch's resource is back, the overtaken branches of other resources become waiting or current again.
//!
//! Branches of one resource always keep their order among themselves, because that order decides which write wins.

use std::cmp::Reverse;
use std::sync::Arc;

use smallvec::SmallVec;

use super::{BranchState, State, Step, Transaction};
use crate::commit_order::{CommitOrder, Nesting};
use crate::id::{BranchId, ResourceName};
use crate::vote::Evidence;

impl BranchState {
    /// Whether the branch has yet to commit. A last branch has already committed, together with the decision.
    fn must_commit(&self) -> bool {
        self.outcome.is_none() && !self.evidence().is_some_and(Evidence::is_of_last_branch)
    }

    /// Whether the branch is waiting or current, so that the branches outside it must wait.
    fn holds_up_outer(&self) -> bool {
        self.must_commit() && !self.is_overtaken
    }

    /// Whether the branch was overtaken before it was ever told to commit. Its first Commit should not wait for the next retry.
    pub(super) fn is_overtaken_and_untold(&self) -> bool {
        self.is_overtaken && self.attempts == 0
    }

    /// Whether the branch is outside of the branch at this depth.
    pub(super) fn is_outside(&self, depth: Option<u8>) -> bool {
        self.depth.is_some() && self.depth < depth
    }
}

/// Before the decision: which order the branches have.
impl Transaction {
    /// Sets the order when commit is requested. `nesting` has the caller's list of branches.
    ///
    /// A branch enlists when it begins, so the order of the enlistments is more reliable than a list that a caller has put together.
    /// The list therefore only places the branches that have not enlisted, such as those of `at_commit`.
    #[cfg_attr(not(pactum_mutants), expect(unused_variables, reason = "only a faulty variant reads `step`"))]
    pub(super) fn nest(&mut self, mut nesting: Nesting, step: &Step<'_>) {
        nesting.branches.retain(|id| !self.branches.is_call(*id));
        let listed: SmallVec<&BranchState, 4> =
            nesting.branches.iter().filter_map(|id| self.branches.get(*id)).collect();

        // The enlisted branches keep their places in the list, but fill them in the order of their enlistment.
        let mut enlisted = listed.clone();
        enlisted.retain(|state| state.rank.is_some());
        enlisted.sort_by_key(|state| (state.branch.id == BranchId::LATE_ROOT, Reverse(state.rank)));
        #[cfg(pactum_mutants)]
        if step.config.plays(crate::coordinator::Mutant::LateRootIsInner) {
            enlisted.sort_by_key(|state| Reverse(state.rank));
        }
        let begun: SmallVec<&BranchState, 4> = listed
            .iter()
            .filter_map(|state| if state.rank.is_some() { enlisted.pop() } else { Some(*state) })
            .collect();

        // Branches that share a place move up to the first of them.
        let mut nested = begun.clone();
        nested.sort_by_cached_key(|state| begun.iter().position(|first| self.share_a_place(first, state)));
        nesting.branches = nested.iter().map(|state| state.branch.id).collect();
        nesting.branches.sort_by_key(|id| id.is_of_store());
        #[cfg(pactum_mutants)]
        if step.config.plays(crate::coordinator::Mutant::StoreKeepsItsPlace) {
            nesting.branches = nested.iter().map(|state| state.branch.id).collect();
        }
        drop((listed, enlisted, begun, nested));

        if nesting != Nesting::of(&self.details) {
            nesting.store(Arc::make_mut(&mut self.details));
        }
        self.set_depths(&nesting);
    }

    /// Whether two branches are neighbours in the order, whenever they were begun. That holds for all branches of a resource that
    /// has statements of `at_commit`, because these statements may run in any of them.
    fn share_a_place(&self, one: &BranchState, other: &BranchState) -> bool {
        let is_here = |state: &BranchState| state.branch.resource == one.branch.resource;
        one.branch.id == other.branch.id
            || is_here(other)
                && self.branches.work().any(|state| is_here(state) && state.branch.id.works_at_vote())
    }

    /// Notes that the resource of this branch needs its branches committed oldest first, against the usual order.
    pub(in crate::coordinator) fn commit_oldest_first(&mut self, id: BranchId) {
        if let Some(state) = self.branches.get_mut(id) {
            state.is_oldest_first = true;
        }
    }

    /// All branches of the same resource as this one, including itself. Calls to remote systems have no place in the order, and are
    /// left out.
    fn siblings<'a>(&'a self, state: &'a BranchState) -> impl Iterator<Item = &'a BranchState> {
        let placed = self.branches.work().filter(|other| !other.branch.id.is_remote());
        placed.filter(|other| other.branch.resource == state.branch.resource)
    }

    /// Whether the branch belongs to a *sequence*: several branches of one resource that must commit oldest first.
    fn is_in_sequence(&self, state: &BranchState) -> bool {
        !state.branch.id.is_remote()
            && self.siblings(state).count() > 1
            && self.siblings(state).any(|other| other.is_oldest_first)
    }

    /// Reverses each sequence in the order. This is done just before commit is proposed, when all resources have said what they need.
    ///
    /// A sequence takes the place of its oldest branch. If that branch has no place, the sequence goes outside of all other branches,
    /// so that their locks do not wait for it. In both cases a last branch stays the innermost.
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

        // A sequence needs an order even if the request has asked for none.
        let order =
            if self.commit_order == CommitOrder::None { CommitOrder::Unlimited } else { self.commit_order };
        let nesting = Nesting::new(order, nested.iter().map(|state| state.branch.id));
        nesting.store(Arc::make_mut(&mut self.details));
    }

    /// Gives each branch its position in the list as its depth. A branch that is not listed gets no depth.
    pub(super) fn set_depths(&mut self, nesting: &Nesting) {
        self.commit_order = nesting.order;
        for state in self.branches.work_mut() {
            state.depth = (0..=u8::MAX)
                .zip(&nesting.branches)
                .find(|(_, id)| **id == state.branch.id)
                .map(|(depth, _)| depth);
        }
    }

    /// Whether no other branch must commit before this branch.
    pub(in crate::coordinator) fn commits_first(&self, id: BranchId) -> bool {
        self.branches.get(id).filter(|_| !self.branches.is_call(id)).is_some_and(|state| {
            self.branches
                .work()
                .all(|other| !state.is_outside(other.depth) || self.share_a_place(state, other))
        })
    }
}

/// After the decision: whose turn it is.
impl Transaction {
    /// The depth of the current branch. `None` if no branch has the turn, for example because the transaction aborts.
    pub(super) fn current_depth(&self) -> Option<u8> {
        let candidates =
            self.branches.work().filter(|state| self.state == State::Committing && state.holds_up_outer());
        candidates.filter_map(|state| state.depth).max()
    }

    /// Whether Commit must not be sent to this branch yet.
    pub(super) fn must_wait(&self, state: &BranchState) -> bool {
        state.is_outside(self.current_depth()) || self.is_overtaken_behind_sibling(state)
    }

    /// Whether the branch was overtaken together with an inner branch of its own resource, which has yet to commit.
    pub(super) fn is_overtaken_behind_sibling(&self, state: &BranchState) -> bool {
        state.is_overtaken
            && self.siblings(state).any(|inner| inner.must_commit() && state.is_outside(inner.depth))
    }

    /// The depth of the branch that would get the turn at the end of a bounded wait. That is the innermost waiting branch that
    /// belongs to another resource than the current branch.
    fn next_after_bounded_wait(&self) -> Option<u8> {
        let depth = Some(self.current_depth()?);
        let current = self.branches.work().find(|state| state.depth == depth)?;

        let waiting = self.branches.work().filter(|state| state.outcome.is_none() && state.is_outside(depth));
        waiting
            .filter(|state| state.branch.resource != current.branch.resource)
            .filter_map(|state| state.depth)
            .max()
    }

    /// Starts the timer for the current branch, if the order is `Bounded` and a branch of another resource is waiting.
    pub(super) fn begin_turn(&mut self, step: &Step<'_>) {
        let is_bounded =
            self.commit_order == CommitOrder::Bounded && self.next_after_bounded_wait().is_some();
        self.overtake_at = is_bounded.then(|| step.now + CommitOrder::WAIT);
    }

    /// Tells the new current branch to commit. Call this when the previous one has ended or was overtaken.
    pub(super) fn pass_turn(&mut self, step: &mut Step<'_>) {
        self.begin_turn(step);

        if let current @ Some(_) = self.current_depth() {
            // The failures of the previous branch say nothing about this one, so the backoff starts anew.
            (self.attempts, self.retry_at) = (0, None);
            self.send_decisions_to(|state| state.depth == current || state.is_overtaken_and_untold(), step);
        }
    }

    /// Overtakes the current branch, which has not ended in time.
    pub(super) fn end_bounded_wait(&mut self, step: &mut Step<'_>) {
        self.overtake_at = None;
        if let Some(depth) = self.next_after_bounded_wait() {
            self.overtake(depth, step);
        }
    }

    /// Lets a branch overtake all branches that it waits for, because an operator has asked for that.
    pub(in crate::coordinator) fn unblock(&mut self, id: BranchId, step: &mut Step<'_>) {
        #[cfg(pactum_mutants)]
        if step.config.plays(crate::coordinator::Mutant::UnblocksInSilence) {
            self.has_overtaken = true;
        }

        if self.branches.get(id).is_some_and(|state| state.outcome.is_none() && self.must_wait(state))
            && let Some(state) = self.branches.get_mut(id)
            && let Some(depth) = state.depth
        {
            // An overtaken branch would go on waiting for the inner branches of its own resource.
            state.is_overtaken = false;
            self.overtake(depth, step);
        }
    }

    /// Gives the turn to the branch at this depth, by marking all branches inside it as overtaken.
    fn overtake(&mut self, depth: u8, step: &mut Step<'_>) {
        let current = self.current_depth();

        for state in
            self.branches.work_mut().filter(|state| state.holds_up_outer() && state.depth > Some(depth))
        {
            state.is_overtaken = true;

            // Operators are told once for each transaction, with the branch that did not answer.
            if state.depth == current && !std::mem::replace(&mut self.has_overtaken, true) {
                step.overtaken.push_back((self.id, state.branch.clone()));
            }
        }

        self.pass_turn(step);
    }

    /// Call this when a resource is back that could not commit until now. If the resource has the outermost branch that is left,
    /// overtaking has freed no lock there. The overtaken branches of other resources then get another chance to commit first.
    pub(super) fn restore_order(&mut self, resource: &ResourceName, step: &Step<'_>) {
        let before = self.current_depth();

        let left = self.branches.work().filter(|state| state.outcome.is_none() && state.depth.is_some());
        if left
            .min_by_key(|state| state.depth)
            .is_some_and(|outermost| outermost.branch.resource == *resource)
        {
            for state in self.branches.work_mut().filter(|state| state.outcome.is_none()) {
                state.is_overtaken &= state.branch.resource == *resource;
            }
        }

        if self.current_depth() != before {
            self.begin_turn(step);
        }
    }
}

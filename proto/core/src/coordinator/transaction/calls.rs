//! Empty branches that stand for [calls](crate::id::BranchId::for_call).
//!
//! A call that continues the work of another branch enlists one, so that the transaction aborts if the call's answer is lost
//! (law 9), or if its work fails later. There may be thousands. They are kept apart from the branches with work, are dropped as soon
//! as they have ended, and are in no record.
//!
//! A random id can have the same form. So a branch is taken for a call only if its resource has another one that it can have
//! continued. If it votes commit nevertheless, the transaction aborts, since the branch has no place in the commit order.

use std::collections::BTreeSet;

use super::{BranchState, Step, Transaction};
use crate::id::{Branch, CALLS_MAX};
use crate::vote::{AbortKind, AbortReason, Vote};

/// Whether a commit names too many branches with work, or too many for calls.
pub(in crate::coordinator) fn are_too_many(named: &BTreeSet<Branch>, branches_max: usize) -> bool {
    if named.len() <= branches_max {
        return false;
    }
    let (for_calls, plain): (Vec<&Branch>, Vec<&Branch>) = named.iter().partition(|it| it.id.is_for_call());
    let mut resources: BTreeSet<_> = plain.iter().map(|branch| &branch.resource).collect();
    let by_chance = for_calls.iter().filter(|branch| resources.insert(&branch.resource)).count();
    plain.len() + by_chance > branches_max || for_calls.len() - by_chance > CALLS_MAX
}

impl Transaction {
    /// Adds the branches that a request names. Those for calls come last, after the ones that they continue.
    pub(in crate::coordinator) fn add_named(&mut self, named: BTreeSet<Branch>) {
        let mut for_calls = Vec::new();
        for branch in named {
            if branch.id.is_for_call() {
                for_calls.push(branch);
            } else {
                self.branches.add(BranchState::new(branch, None));
            }
        }
        for branch in for_calls {
            if self.branches.is_continued_by(&branch) {
                self.branches.add_call(branch);
            } else {
                self.branches.add(BranchState::new(branch, None));
            }
        }
    }

    pub(super) fn call_votes(&mut self, voter: &Branch, vote: Vote, step: &mut Step<'_>) {
        let reason = match &vote {
            // It was not asked yet, and the register must be chosen from all named branches.
            Vote::ReadOnly if self.has_unnamed() => return,
            Vote::ReadOnly => None,
            #[cfg(pactum_mutants)]
            Vote::Commit(_) if step.config.plays(crate::coordinator::Mutant::CallTakenForEmpty) => None,
            Vote::Commit(_) => {
                let problem =
                    "a branch with work has an id that is reserved for calls: run the transaction again";
                Some(AbortReason::new(AbortKind::VotedNo, problem))
            }
            Vote::Abort(reason) => Some(reason.clone()),
        };
        let Some(reason) = reason else {
            self.branches.drop_call(voter.id);
            return self.count_votes(step);
        };
        if let Some(state) = self.branches.get_mut(voter.id) {
            state.votes(vote);
        }
        self.abort(reason.within(voter.resource.as_str()), step);
    }
}

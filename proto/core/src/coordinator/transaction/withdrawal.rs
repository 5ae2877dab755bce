//! Branches that have enlisted, and that the commit does not name (law 9).
//!
//! Such a branch may have work that its program takes for done, so the transaction aborts. There is one exception: the program
//! has rolled the branch back, as a service does before it refuses a call. Its caller may then try something else.
//!
//! Only the participant knows that. It is asked by an ordinary Prepare, because a message of its own could arrive after the
//! commit. The other branches wait for the answer, since a single one may commit in one phase.

use std::collections::BTreeSet;

use super::{BranchState, State, Step, Transaction};
use crate::id::Branch;
use crate::vote::{AbortCause, AbortKind, AbortReason, Vote};

pub(super) fn not_named(branch: &Branch) -> String {
    format!("branch {} of {} is enlisted but was not named at commit", branch.id, branch.resource)
}

impl Transaction {
    /// Marks those that may be withdrawn.
    pub(super) fn mark_unnamed(&mut self, named: &BTreeSet<Branch>) {
        for state in self.branches.iter_mut() {
            let id = state.branch.id;
            if id.is_withdrawable() && named.iter().all(|branch| branch.id != id) {
                state.mark_unnamed();
            }
        }
    }

    pub(super) fn has_unnamed(&self) -> bool {
        self.branches.work().any(BranchState::is_unnamed)
    }

    pub(super) fn unnamed_answers(&mut self, voter: &Branch, vote: Vote, step: &mut Step<'_>) {
        let is_withdrawn =
            matches!(&vote, Vote::Abort(reason) if reason.cause() == Some(AbortCause::Withdrawn));
        #[cfg(pactum_mutants)]
        let is_withdrawn = is_withdrawn || step.config.plays(crate::coordinator::Mutant::AnyVoteWithdraws);
        if is_withdrawn {
            self.branches.retain(|state| state.branch.id != voter.id);
            if !self.has_unnamed() {
                self.enter(State::Preparing);
                self.start_voting(step);
            }
        } else if let Some(state) = self.branches.get_mut(voter.id) {
            state.votes(vote);
            self.abort(AbortReason::new(AbortKind::BranchSetDiffers, &not_named(voter)), step);
        }
    }
}

//! What a transaction does while the log, or a resource that it needs, is down. [`crate::outage`] has the rule.

use std::sync::Arc;
use std::time::Duration;

use super::{State, Step, Transaction};
use crate::coordinator::is_own_register;
use crate::id::Branch;
use crate::outage::Outages;
use crate::time::Timestamp;
use crate::vote::{AbortCause, AbortReason, Vote};

impl Transaction {
    /// Returns the description of the outage that keeps this transaction from ending, if there is one.
    pub(in crate::coordinator) fn outage<'a>(&self, outages: &'a Outages) -> Option<&'a Arc<str>> {
        let unfinished = || {
            let branches = self.branches.work();
            branches.filter(|state| state.outcome.is_none() && state.vote() != Some(&Vote::ReadOnly))
        };
        let of_instance = || unfinished().find_map(|state| outages.of_instance(&state.branch));

        match self.state {
            State::Preparing => of_instance().or(outages.of_log().filter(|_| self.needs_log(None))),
            State::OnePhase { .. } => of_instance(),
            State::Proposing { .. } | State::Closing { .. } => outages.of_log(),
            State::Settling { .. } | State::Committing => {
                unfinished().find_map(|state| outages.of_branch(&state.branch))
            }
            State::Active | State::Aborting { .. } | State::Over(_) | State::Dropped => None,
        }
    }

    /// Whether the decision for the transaction's branches, plus the branch `added`, would be stored in the log. It
    /// would not if a single branch commits in one phase, in its own database.
    pub(super) fn needs_log(&self, added: Option<&Branch>) -> bool {
        let mut branches = self.branches.iter().map(|state| &state.branch).chain(added).peekable();
        branches.peek().is_some() && !is_own_register(branches)
    }

    /// When the caller of a commit that may be proposed has waited for the whole patience.
    fn end_of_patience(&self, step: &Step<'_>) -> Option<Timestamp> {
        let asked = self.began + Duration::from_millis(self.waiters.first()?.asked_after.into());
        matches!(
            self.state,
            State::Proposing { .. } | State::OnePhase { .. } | State::Settling { asked_only: false, .. }
        )
        .then(|| asked + step.config.unknown_bound)
    }

    /// If the log or a resource that the transaction needs is down, answers its waiting callers, and aborts the
    /// transaction if that is still allowed. This runs after each step of the state machine.
    pub(in crate::coordinator) fn heed_outages(&mut self, step: &mut Step<'_>) {
        if step.outages.is_empty() {
            return;
        }

        if let Some(outage) = self.outage(step.outages) {
            let reason = AbortReason::caused_by(AbortCause::Outage, outage);
            #[cfg(pactum_mutants)]
            if step.config.plays(crate::coordinator::Mutant::OutageAbortsProposed) && self.is_undecided() {
                self.abort(reason.clone(), step);
            }
            self.abort_if_undecided(reason, step);
            if let Some(unknown_at) = self.end_of_patience(step).filter(|at| *at > step.now) {
                self.answer_by = Some(unknown_at);
            } else if !matches!(self.state, State::Aborting { .. }) {
                self.bound_passed(step);
            }
        }

        // The answer to an abort waits only for the branches that can be reached. The participants of the other
        // branches ask for the decision when they are back, and learn of the abort then (law 3 of the protocol).
        if matches!(self.state, State::Aborting { .. }) {
            for state in self.branches.iter_mut() {
                state.not_attached |= step.outages.of_instance(&state.branch).is_some();
            }
            self.check_finished(step);
        }
    }
}

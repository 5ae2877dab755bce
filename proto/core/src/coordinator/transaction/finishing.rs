//! Phase 2: the decision is sent to every branch, and again until each has ended. An abort goes to all at once, and a commit
//! to each in its turn (`nesting.rs`).
//!
//! The answer to an abort waits a limited time for the branches, so that their locks are usually gone. A heuristic outcome is kept
//! even after its branch was acknowledged, since a failover can lose a finished commit.

use std::sync::Arc;

use super::{BranchState, State, Step, Transaction, Waiter};
use crate::coordinator::command::{Answer, Command};
use crate::coordinator::event::Wait;
use crate::coordinator::memory::Ending;
use crate::coordinator::{IllegalEvent, Mutant};
use crate::id::Branch;
use crate::outcome::{BranchOutcome, DecidedBranch, Decision, HeuristicOutcome};
use crate::vote::{AbortReason, Vote};

impl Transaction {
    /// Abort is decided: by the owner before it proposed, or by the register.
    pub(super) fn abort(&mut self, reason: AbortReason, step: &mut Step<'_>) {
        debug_assert!(
            step.config.is_faulty() || !matches!(self.state, State::Proposing { in_flight: true, .. }),
            "while the log may still write the commit, only its answer can abort (law 4)"
        );
        for state in self.branches.iter_mut() {
            let ended = match state.vote() {
                // It ended with its vote.
                Some(Vote::Abort(_) | Vote::ReadOnly) => true,
                // A one-shot branch that was never sent to an instance.
                None => state.branch.instance.is_nil(),
                Some(Vote::Commit(_)) => false,
            };
            if ended {
                state.outcome = Some(BranchOutcome::Aborted);
            }
        }
        self.enter(State::Aborting { reason });
        self.answer_inquirers(step);
        self.decided(step);
        self.send_decisions(step);
        self.check_finished(step);
    }

    /// Commit or abort has just been decided: answers the requests that wait only for that.
    pub(super) fn decided(&mut self, step: &mut Step<'_>) {
        let is_now = |waiter: &Waiter| waiter.wait == Wait::Decision;
        if self.waiters.iter().any(is_now) {
            let outcome = self.outcome();
            for waiter in self.waiters.iter().filter(|waiter| is_now(waiter)) {
                step.reply(waiter.request, Answer::Outcome(outcome.clone()));
            }
            self.waiters.retain(|waiter| !is_now(waiter));
        }
        let aborting = matches!(self.state, State::Aborting { .. });
        self.answer_by =
            (aborting || !self.waiters.is_empty()).then(|| step.now + step.config.finished_bound);
        if self.recorded_undecided {
            step.order(Command::ForgetUndecided { gid: self.id.gid });
        }
    }

    /// Sends the decision to every branch that has not ended.
    pub(super) fn send_decisions(&mut self, step: &mut Step<'_>) {
        self.retry_at = None;
        self.send_decisions_to(|_| true, step);
    }

    /// Sends the decision to these branches, unless they have ended or must wait.
    pub(super) fn send_decisions_to(&mut self, is_meant: impl Fn(&BranchState) -> bool, step: &mut Step<'_>) {
        // An instance that attaches must not delay the next attempt for the others.
        if self.retry_at.is_none() {
            self.schedule_retry(step);
        }
        let (id, attempt) = (self.id, self.attempts);
        // Only an answer of the register leads to this state, so no Commit goes out before it is durable (law 2).
        let committing = matches!(self.state, State::Committing);
        let current = self.current_depth();
        let queued: Vec<_> = self
            .branches
            .work()
            .filter(|it| self.is_overtaken_behind_sibling(it))
            .map(|it| it.branch.id)
            .collect();
        #[cfg(pactum_mutants)]
        let queued = if step.config.plays(Mutant::OvertakesOwnResource) { Vec::new() } else { queued };
        let must_wait = |state: &BranchState| state.is_outside(current) || queued.contains(&state.branch.id);
        let unfinished = self
            .branches
            .iter_mut()
            .filter(|state| state.outcome.is_none() && !must_wait(state) && is_meant(state));
        for state in unfinished {
            state.attempts = state.attempts.saturating_add(1);
            let branch = state.branch.clone();
            match (committing, state.vote()) {
                (true, Some(Vote::Commit(evidence))) => {
                    step.order(Command::SendCommit { id, branch, evidence: evidence.clone(), attempt });
                }
                // A commit names an execution, so a branch without evidence has nothing to commit.
                (true, _) => {}
                (false, _) => step.order(Command::SendAbort { id, branch, attempt }),
            }
        }
    }

    /// The faulty variant that does not wait for the log.
    pub(super) fn order_commits(&mut self, decided: &[DecidedBranch], step: &mut Step<'_>) {
        for decided in decided {
            step.order(Command::SendCommit {
                id: self.id,
                branch: decided.branch.clone(),
                evidence: decided.evidence.clone(),
                attempt: 1,
            });
        }
    }

    /// A branch has ended.
    pub(in crate::coordinator) fn branch_finished(
        &mut self,
        branch: &Branch,
        outcome: BranchOutcome,
        step: &mut Step<'_>,
    ) -> Result<(), IllegalEvent> {
        let decision = match self.state {
            State::Committing => Decision::Commit,
            State::Aborting { .. } => Decision::Abort,
            // A repeated acknowledgement, after the last one ended the transaction.
            State::Over(_) | State::Dropped => return Ok(()),
            State::Active
            | State::Preparing
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Proposing { .. }
            | State::Closing { .. } => return Err(self.illegal("end of a branch")),
        };
        let (outcome, current) = (against(decision, outcome), self.current_depth());
        // Abort may be acknowledged by a branch that was never part of this transaction, or by one of another
        // resource, if two branches were given the same id.
        let Some(state) = self.branches.get_mut(branch.id) else {
            if let BranchOutcome::Heuristic(outcome) = outcome {
                let (id, branch) = (self.id, branch.clone());
                step.order(Command::RecordHeuristic { id, branch, outcome });
            }
            return Ok(());
        };
        if state.branch.resource != branch.resource {
            if let BranchOutcome::Heuristic(outcome) = outcome {
                let what = format!("branch {} of {} ended with {outcome:?}", branch.id, branch.resource);
                step.order(Command::ReportViolation { id: self.id, what });
            }
            return Ok(());
        }
        match &state.outcome {
            None => {}
            // Its vote said that nothing was done here, but there is evidence that it was committed (D8). Or its database has
            // lost it after its commit (D19).
            Some(BranchOutcome::Aborted | BranchOutcome::Committed)
                if matches!(outcome, BranchOutcome::Heuristic(_)) => {}
            Some(_) => return Ok(()),
        }
        if let BranchOutcome::Heuristic(heuristic) = outcome {
            step.order(Command::RecordHeuristic {
                id: self.id,
                branch: state.branch.clone(),
                outcome: heuristic,
            });
        }
        let is_aborted = outcome == BranchOutcome::Aborted;
        let was_overtaken = state.is_overtaken;
        state.outcome = Some(outcome);
        state.last_error = None;
        if is_aborted {
            self.branches.drop_call(branch.id);
        }
        if self.current_depth() != current {
            self.pass_turn(step);
        } else if was_overtaken {
            self.send_decisions_to(BranchState::is_overtaken_and_untold, step);
        }
        self.check_finished(step);
        Ok(())
    }

    /// A branch could not be ended yet. The timer sends the decision again.
    pub(in crate::coordinator) fn branch_failed(&mut self, branch: &Branch, error: &str, step: &Step<'_>) {
        let state = self.branches.get_mut(branch.id);
        if let Some(state) = state.filter(|state| state.branch.resource == branch.resource) {
            state.last_error = Some(Arc::new(error.to_owned()));
            self.restore_order(&branch.resource, step);
        }
    }

    /// Ends the transaction once every branch has ended.
    pub(super) fn check_finished(&mut self, step: &mut Step<'_>) {
        let unfinished = self.branches.work().filter(|state| state.outcome.is_none()).count();
        match &self.state {
            State::Committing => {
                // The answer names the overtaken branches, even if they have ended since.
                if self.has_overtaken
                    && self.branches.iter().all(|state| state.outcome.is_some() || state.is_overtaken)
                {
                    self.bound_passed(step);
                }
                let spared = usize::from(step.config.plays(Mutant::FinishedBeforeLastAck));
                if unfinished > spared {
                    return;
                }
                // From here on the log may forget the record, so this must wait for the last branch.
                let heuristic = self.heuristic(Decision::Commit);
                step.order(Command::RecordFinished { id: self.id });
                self.end(Ending::Committed { read_only: false, heuristic }, step);
            }
            State::Aborting { reason } => {
                // Branches that could not be reached are not waited for: they will inquire.
                let awaited =
                    self.branches.iter().any(|state| state.outcome.is_none() && !state.not_attached);
                if !awaited {
                    let reason = reason.clone();
                    self.end_aborted(reason, step);
                }
            }
            State::Active
            | State::Preparing
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Proposing { .. }
            | State::Closing { .. }
            | State::Over(_)
            | State::Dropped => {}
        }
    }

    pub(super) fn end_aborted(&mut self, reason: AbortReason, step: &mut Step<'_>) {
        for state in
            self.branches.iter().filter(|state| state.outcome.is_none() && state.evidence().is_some())
        {
            step.order(Command::LeaveToInquiry { id: self.id, branch: state.branch.clone() });
        }
        let heuristic = self.heuristic(Decision::Abort);
        self.end(Ending::Aborted { reason, heuristic }, step);
    }

    /// Ends the transaction and answers everything that waits for it.
    pub(super) fn end(&mut self, ending: Ending, step: &mut Step<'_>) {
        if self.is_undecided() && self.recorded_undecided {
            step.order(Command::ForgetUndecided { gid: self.id.gid });
        }
        let outcome = ending.outcome();
        self.enter(State::Over(ending));
        self.answer_by = None;
        for waiter in std::mem::take(&mut self.waiters) {
            step.reply(waiter.request, Answer::Outcome(outcome.clone()));
        }
        self.answer_inquirers(step);
    }
}

/// Compares the end that a branch reports with the decision. An end that agrees is not heuristic (G3); a plain end
/// that contradicts the decision is.
pub(in crate::coordinator) fn against(decision: Decision, outcome: BranchOutcome) -> BranchOutcome {
    use HeuristicOutcome as Heuristic;
    match (decision, outcome) {
        (Decision::Commit, BranchOutcome::Heuristic(Heuristic::Committed)) => BranchOutcome::Committed,
        (Decision::Abort, BranchOutcome::Heuristic(Heuristic::Aborted)) => BranchOutcome::Aborted,
        (Decision::Commit, BranchOutcome::Aborted) => BranchOutcome::Heuristic(Heuristic::Aborted),
        (Decision::Abort, BranchOutcome::Committed) => BranchOutcome::Heuristic(Heuristic::Committed),
        (_, outcome) => outcome,
    }
}

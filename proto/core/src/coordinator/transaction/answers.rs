//! The answers to requests, participants and operators about an open transaction.
//!
//! Nothing is decided here. As long as the register has not answered, the outcome is *pending*, *unknown* or
//! *wait*, never a guess (law 5).

use std::sync::Arc;

use super::{BranchState, Doubt, Inquirer, State, Step, Transaction, Waiter};
use crate::coordinator::Mutant;
use crate::coordinator::command::{
    Answer, BranchView, InquiryAnswer, Phase, TransactionOutcome, TransactionView,
};
use crate::coordinator::event::{RequestId, Wait};
use crate::coordinator::memory::Ending;
use crate::id::{Branch, BranchId, ResourceName};
use crate::outcome::{BranchOutcome, Decision, HeuristicOutcome, combine};
use crate::time::Timestamp;
use crate::verdict::{ExecutionOutcome, Known};
use crate::vote::{Evidence, Vote};

impl Transaction {
    /// What is known of the outcome now.
    pub(in crate::coordinator) fn outcome(&self) -> TransactionOutcome {
        let unfinished = || {
            self.branches
                .work()
                .filter(|state| state.outcome.is_none() || state.is_overtaken)
                .map(|state| state.branch.clone())
                .collect()
        };
        match &self.state {
            State::Committing => TransactionOutcome::Committed {
                read_only: false,
                unfinished: unfinished(),
                heuristic: self.heuristic(Decision::Commit),
            },
            State::Aborting { reason } => TransactionOutcome::Aborted {
                reason: reason.clone(),
                unfinished: unfinished(),
                heuristic: self.heuristic(Decision::Abort),
            },
            State::Over(ending) => ending.outcome(),
            State::Active
            | State::Preparing
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Proposing { .. }
            | State::Closing { .. }
            | State::Dropped => TransactionOutcome::Pending,
        }
    }

    /// Whether it waits for an operator to release its owner's incarnation.
    fn is_held(&self) -> bool {
        matches!(self.state, State::Closing { doubt: Doubt::Held, .. })
    }

    /// Tells all waiting requests that the outcome is not known.
    pub(super) fn answer_unknown(&mut self, step: &mut Step<'_>) {
        for waiter in std::mem::take(&mut self.waiters) {
            step.reply(waiter.request, Answer::Outcome(TransactionOutcome::Unknown));
        }
    }

    pub(super) fn heuristic(&self, decision: Decision) -> Option<HeuristicOutcome> {
        combine(decision, self.branches.iter().filter_map(|state| state.outcome.as_ref()))
    }

    /// Has a request wait for the outcome. Never starts anything (A13).
    pub(in crate::coordinator) fn wait_for_outcome(
        &mut self,
        request: RequestId,
        wait: Wait,
        step: &mut Step<'_>,
    ) {
        let answer_now = match &self.state {
            State::Committing | State::Aborting { .. } => wait == Wait::Decision,
            State::Over(_) => true,
            State::Active
            | State::Preparing
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Proposing { .. }
            | State::Closing { .. }
            | State::Dropped => false,
        };
        if answer_now {
            step.reply(request, Answer::Outcome(self.outcome()));
            return;
        }
        if self.is_held() {
            step.reply(request, Answer::Outcome(TransactionOutcome::Unknown));
            return;
        }
        let age = u32::try_from(step.now.since(self.began).as_millis()).unwrap_or(u32::MAX);
        let asked_after = if matches!(self.state, State::Active | State::Preparing) { age } else { 0 };
        self.waiters.push(Waiter { request, wait, asked_after });
        if self.answer_by.is_none() {
            self.answer_by = match &self.state {
                State::Committing | State::Aborting { .. } => Some(step.now + step.config.finished_bound),
                // An answer of the register is missing already, so the request waits only for the shorter bound.
                State::Proposing { in_flight: false, .. }
                | State::Closing { in_flight: false, .. }
                | State::Settling { .. } => Some(step.now + step.config.unknown_bound),
                State::Active
                | State::Preparing
                | State::OnePhase { .. }
                | State::Proposing { .. }
                | State::Closing { .. }
                | State::Over(_)
                | State::Dropped => None,
            };
        }
    }

    /// Answers an inquiry about a prepared branch, at once or after the register's answer.
    pub(in crate::coordinator) fn inquire(
        &mut self,
        request: RequestId,
        branch: &Branch,
        evidence: Evidence,
        step: &mut Step<'_>,
    ) {
        if step.config.plays(Mutant::AbortToInquiryWhileVoting) && matches!(self.state, State::Preparing) {
            step.reply(request, Answer::Inquiry(InquiryAnswer::Abort));
            return;
        }
        match self.state {
            // The participant learns at once that an operator must act. The branch is added, so that it is sent
            // the decision later.
            State::Closing { doubt: Doubt::Held, .. } => {
                self.add_voter(branch.clone(), Vote::Commit(evidence));
                step.reply(request, Answer::Inquiry(InquiryAnswer::Quarantine));
            }
            State::Closing { doubt: Doubt::None, .. } => {
                // A repeated inquiry replaces the earlier one. Otherwise they would pile up while the log is
                // unavailable.
                let again = |asked: &Inquirer| asked.branch == branch.id && asked.evidence == evidence;
                let mut inquirers = self.inquirers.take().unwrap_or_default();
                if let Some(place) = inquirers.iter().position(again) {
                    let earlier = inquirers.swap_remove(place);
                    let wait = InquiryAnswer::Wait { owner: self.id.incarnation };
                    step.reply(earlier.request, Answer::Inquiry(wait));
                }
                // The branch is added, so that it is sent the decision and reports how it ended.
                self.add_voter(branch.clone(), Vote::Commit(evidence.clone()));
                inquirers.push(Inquirer { request, branch: branch.id, evidence });
                self.inquirers = Some(inquirers);
            }
            State::Active
            | State::Preparing
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Proposing { .. }
            | State::Committing
            | State::Aborting { .. }
            | State::Over(_)
            | State::Dropped => {
                let answer = self.inquiry_answer(branch.id, &evidence);
                step.reply(request, Answer::Inquiry(answer));
            }
        }
    }

    fn inquiry_answer(&self, branch: BranchId, evidence: &Evidence) -> InquiryAnswer {
        let state = self.branches.get(branch);
        if state.is_some_and(|state| self.must_wait(state)) {
            return InquiryAnswer::Wait { owner: self.id.incarnation };
        }
        let known = match &self.state {
            State::Over(Ending::Forgotten) => Known::Forgotten,
            // Committed and finished: only the record can tell which execution was decided.
            State::Over(Ending::Committed { .. }) | State::Dropped => Known::NoAnswer,
            State::Active
            | State::Preparing
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Proposing { .. }
            | State::Closing { .. }
            | State::Committing
            | State::Aborting { .. }
            | State::Over(Ending::Aborted { .. }) => {
                let vote = state.and_then(|state| state.vote());
                Known::from_owner(self.phase(), self.is_held(), vote, Some(evidence))
            }
        };
        let decided = state.and_then(|state| state.evidence());
        let execution_outcome = match state.and_then(|state| state.outcome.as_ref()) {
            None => ExecutionOutcome::InProgress,
            Some(BranchOutcome::Committed) => ExecutionOutcome::Committed,
            Some(BranchOutcome::Aborted | BranchOutcome::Heuristic(_)) => ExecutionOutcome::Unprovable,
        };
        InquiryAnswer::new(known, decided, execution_outcome, self.id.incarnation)
    }

    pub(super) fn answer_inquirers(&mut self, step: &mut Step<'_>) {
        for inquirer in self.inquirers.take().into_iter().flat_map(|inquirers| *inquirers) {
            let answer = self.inquiry_answer(inquirer.branch, &inquirer.evidence);
            step.reply(inquirer.request, Answer::Inquiry(answer));
        }
    }

    // ---- views -----------------------------------------------------------------------------

    /// Its phase, as operators see it.
    pub(in crate::coordinator) fn phase(&self) -> Phase {
        match &self.state {
            State::Active => Phase::Active,
            State::Preparing => Phase::Preparing,
            State::OnePhase { .. }
            | State::Settling { .. }
            | State::Proposing { .. }
            | State::Closing { .. } => Phase::Deciding,
            State::Committing | State::Over(Ending::Committed { .. }) => Phase::Committing,
            State::Aborting { .. }
            | State::Over(Ending::Aborted { .. } | Ending::Forgotten)
            | State::Dropped => Phase::Aborting,
        }
    }

    /// The resource of each branch that has not ended.
    pub(in crate::coordinator) fn unfinished_resources(&self) -> impl Iterator<Item = &ResourceName> {
        self.branches.work().filter(|state| state.outcome.is_none()).map(|state| &state.branch.resource)
    }

    /// The transaction, as operators see it.
    pub(in crate::coordinator) fn view(&self, now: Timestamp) -> TransactionView {
        let (reason, log_unknown) = match &self.state {
            State::Proposing { in_flight, .. } => (None, !in_flight),
            State::Closing { reason, in_flight, .. } => (Some(reason.clone()), !in_flight && !self.is_held()),
            State::Aborting { reason } => (Some(reason.clone()), false),
            State::Active
            | State::Preparing
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Committing
            | State::Over(_)
            | State::Dropped => (None, false),
        };
        // Of the branches for calls, one is shown if the transaction waits for nothing else.
        let has_work_voted =
            self.state == State::Preparing && self.branches.work().all(BranchState::has_voted);
        let awaited_call = self.branches.calls().next().filter(|_| has_work_voted);
        TransactionView {
            id: self.id,
            phase: self.phase(),
            details: Arc::clone(&self.details),
            age: now.since(self.began),
            reason,
            branches: self
                .branches
                .work()
                .chain(awaited_call)
                .map(|state| BranchView {
                    branch: state.branch.clone(),
                    vote: state.vote().cloned(),
                    outcome: state.outcome.clone(),
                    attempts: state.attempts.into(),
                    last_error: state.last_error.as_ref().map(|error| error.as_str().into()),
                })
                .collect(),
            next_attempt_in: self.retry_at.map(|at| at.since(now)),
            log_unknown,
            held: self.is_held().then_some(TransactionView::HELD_BY_DOUBT),
            own_register: matches!(self.state, State::OnePhase { .. } | State::Settling { .. }),
            time_left: self.acts_at_deadline().then(|| self.time_left(now)),
        }
    }

    /// Requests have waited long enough: they get what is known now.
    pub(super) fn bound_passed(&mut self, step: &mut Step<'_>) {
        let answer = match self.state {
            State::Committing | State::Aborting { .. } => self.outcome(),
            State::Active
            | State::Preparing
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Proposing { .. }
            | State::Closing { .. }
            | State::Over(_)
            | State::Dropped => TransactionOutcome::Unknown,
        };
        for waiter in std::mem::take(&mut self.waiters) {
            step.reply(waiter.request, Answer::Outcome(answer.clone()));
        }
        match &self.state {
            // Abort is presumed: a participant that still has a prepared branch will inquire (law 3).
            State::Aborting { reason } => {
                let reason = reason.clone();
                self.end_aborted(reason, step);
            }
            State::Settling { asked_only: true, .. } => self.state = State::Dropped,
            State::Active
            | State::Preparing
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Proposing { .. }
            | State::Closing { .. }
            | State::Committing
            | State::Over(_)
            | State::Dropped => {}
        }
    }
}

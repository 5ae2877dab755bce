//! From the proposal to the decision: what the register is asked, and what its answer leads to.
//!
//! `SendCommit` comes out of this file only while an answer of the register is handled
//! (law 2): a won or lost proposal, or a commit that recovery read from the log.
//!
//! If the answer to a write is lost, it is repeated, unless a last branch made it. The log accepts one decision, so the repetition
//! shows which it holds. If it holds another owner's transaction under this gid, this one can never be decided, and aborts.

use std::sync::Arc;

use super::{BranchState, Doubt, State, Step, Transaction};
use crate::commit_order::Nesting;
use crate::coordinator::command::Command;
use crate::coordinator::event::RegisterAnswer;
use crate::coordinator::memory::{Ended, Ending};
use crate::coordinator::{IllegalEvent, Mutant};
use crate::id::{Branch, TransactionId};
use crate::outcome::{BranchOutcome, DecidedBranch, Decision, DecisionRecord, Details, ProposalResult};
use crate::time::Timestamp;
use crate::vote::{AbortKind, AbortReason, Evidence, Vote};

impl Transaction {
    /// Closes a transaction of which only the id is known: writes abort unless there is a decision.
    pub(in crate::coordinator) fn close(id: TransactionId, reason: AbortReason, step: &mut Step<'_>) -> Self {
        let mut transaction = Self::unrecorded(id, Arc::default(), State::closing(reason), step);
        transaction.propose(step);
        transaction
    }

    /// Settles a one-branch transaction of which only the id is known. Asks the branch's register and then, if
    /// there may be more branches, the log.
    pub(in crate::coordinator) fn settle(
        id: TransactionId,
        branch: Branch,
        then_close: Option<AbortReason>,
        step: &mut Step<'_>,
    ) -> Self {
        let state = State::Settling { asked_only: true, then_close };
        let mut transaction = Self::unrecorded(id, Arc::default(), state, step);
        transaction.branches.add(BranchState::new(branch, None));
        transaction.send_settle(step);
        transaction
    }

    /// A commit that recovery found unfinished in the log.
    pub(in crate::coordinator) fn recovered(record: &DecisionRecord, step: &mut Step<'_>) -> Self {
        let mut transaction =
            Self::unrecorded(record.id, Arc::clone(&record.details), State::Committing, step);
        transaction.obey_commit(&record.branches, step);
        transaction
    }

    /// An aborted transaction of which this branch is still prepared: sends Abort again.
    pub(in crate::coordinator) fn abort_again(
        ended: Ended,
        branch: Branch,
        evidence: Evidence,
        step: &mut Step<'_>,
    ) -> Self {
        let Ended { id, ending, digest, .. } = ended;
        let details = Arc::new(Details { digest, ..Details::default() });
        let mut transaction = Self::new(id, details, Timestamp::ORIGIN, State::Active, step.now);
        transaction.add_voter(branch, Vote::Commit(evidence));
        match ending {
            Ending::Aborted { reason, .. } => transaction.abort(reason, step),
            // There is no abort to repeat.
            Ending::Committed { .. } | Ending::Forgotten => transaction.state = State::Dropped,
        }
        transaction
    }

    /// A transaction that did not begin here. It needs no prepare record; one that its owner left is deleted after
    /// the decision.
    fn unrecorded(id: TransactionId, details: Arc<Details>, state: State, step: &Step<'_>) -> Self {
        let mut transaction = Self::new(id, details, Timestamp::ORIGIN, state, step.now);
        transaction.recorded_undecided = true;
        transaction
    }

    /// Adds a branch that voted although its transaction is not known here (E5), so that it is sent the decision.
    pub(in crate::coordinator) fn add_voter(&mut self, branch: Branch, vote: Vote) {
        let mut state = BranchState::new(branch, None);
        state.votes(vote);
        self.branches.add(state);
    }

    /// Hands the record to the log, unless an attempt is under way.
    pub(super) fn propose(&mut self, step: &mut Step<'_>) {
        let record = match &mut self.state {
            State::Proposing { branches, in_flight, .. } if !*in_flight => {
                *in_flight = true;
                DecisionRecord {
                    id: self.id,
                    decision: Decision::Commit,
                    reason: None,
                    branches: Arc::clone(branches),
                    details: Arc::clone(&self.details),
                }
            }
            State::Closing { reason, in_flight, .. } if !*in_flight => {
                *in_flight = true;
                DecisionRecord {
                    details: Arc::clone(&self.details),
                    ..DecisionRecord::abort(self.id, reason.clone())
                }
            }
            State::Active
            | State::Preparing
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Proposing { .. }
            | State::Closing { .. }
            | State::Committing
            | State::Aborting { .. }
            | State::Over(_)
            | State::Dropped => return,
        };
        step.order(Command::Propose { record });
    }

    /// The log answered a proposal.
    pub(in crate::coordinator) fn proposal_answered(
        &mut self,
        proposed: Decision,
        result: ProposalResult,
        step: &mut Step<'_>,
    ) -> Result<(), IllegalEvent> {
        match (proposed, &result) {
            // Anybody may write an abort, and only a missing record can be doubted.
            (Decision::Abort, ProposalResult::Fenced) => return Err(self.illegal("fenced abort")),
            (Decision::Commit, ProposalResult::Doubted) => return Err(self.illegal("doubted commit")),
            _ => {}
        }
        match (&mut self.state, proposed) {
            (State::Proposing { in_flight, .. }, Decision::Commit)
            | (State::Closing { in_flight, .. }, Decision::Abort)
                if *in_flight =>
            {
                *in_flight = false;
            }
            _ => return Err(self.illegal("answer to a proposal")),
        }
        match result {
            ProposalResult::Won => self.won(step),
            ProposalResult::Lost(record) => self.obey(*record, step),
            ProposalResult::Fenced => {
                // Our record was not written and cannot be any more. Another coordinator may have closed it.
                let reason =
                    AbortReason::new(AbortKind::OwnerEnded, "its coordinator's incarnation was ended");
                self.enter(State::closing(reason));
                self.propose(step);
            }
            ProposalResult::Forgotten => self.below_floor(step),
            ProposalResult::Doubted => self.doubted(step),
            ProposalResult::Unknown => self.unknown(step),
        }
        Ok(())
    }

    fn won(&mut self, step: &mut Step<'_>) {
        match std::mem::replace(&mut self.state, State::Dropped) {
            State::Proposing { branches, .. } => self.obey_commit(&branches, step),
            State::Closing { reason, .. } => self.abort(reason, step),
            // Only the two states above have a proposal in flight.
            other @ (State::Active
            | State::Preparing
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Committing
            | State::Aborting { .. }
            | State::Over(_)
            | State::Dropped) => self.state = other,
        }
    }

    /// Follows the decision that the log has, whichever coordinator wrote it (law 1).
    fn obey(&mut self, record: DecisionRecord, step: &mut Step<'_>) {
        match record.decision {
            // Another owner's transaction has this gid: there is no decision for this one, and there can be none.
            _ if record.id != self.id => {
                self.abort(
                    AbortReason::new(AbortKind::LogRefused, "its gid belongs to another transaction"),
                    step,
                );
            }
            Decision::Commit => {
                // It has the commit order.
                self.details = record.details;
                self.obey_commit(&record.branches, step);
            }
            Decision::Abort => {
                let reason = record.reason.unwrap_or_else(|| {
                    AbortReason::new(AbortKind::OwnerEnded, "an abort was written to the log")
                });
                self.abort(reason, step);
            }
        }
    }

    fn obey_commit(&mut self, decided: &[DecidedBranch], step: &mut Step<'_>) {
        for DecidedBranch { branch, evidence } in decided {
            let state = self.branches.add(BranchState::new(branch.clone(), None));
            state.branch = branch.clone();
            state.votes(Vote::Commit(evidence.clone()));
        }
        // A branch that is not in the record gets no decision: it was read-only, or it is another execution, which
        // will inquire and get an abort.
        self.branches.retain(|state| decided.iter().any(|decided| decided.branch.id == state.branch.id));
        self.set_depths(&Nesting::of(&self.details));
        #[cfg(pactum_mutants)]
        if step.config.plays(Mutant::CommitsOutOfTurn)
            || step.config.plays(Mutant::TakeoverForgetsOrder) && self.is_adopted()
        {
            self.set_depths(&Nesting::of(&Details::default()));
        }
        self.enter(State::Committing);
        self.begin_turn(step);
        self.answer_inquirers(step);
        self.decided(step);
        self.send_decisions(step);
    }

    /// The gid is at or below the floor: the log will never tell the decision.
    fn below_floor(&mut self, step: &mut Step<'_>) {
        match &self.state {
            // Only the owner can propose commit, and it knows that nothing was written.
            State::Proposing { maybe_written: false, .. } => {
                let reason = AbortReason::new(
                    AbortKind::LogRefused,
                    "the gid is so old that the log may have deleted its record",
                );
                self.abort(reason, step);
            }
            State::Active
            | State::Preparing
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Proposing { .. }
            | State::Closing { .. }
            | State::Committing
            | State::Aborting { .. }
            | State::Over(_)
            | State::Dropped => self.end(Ending::Forgotten, step),
        }
    }

    /// The answer was lost: neither success nor failure (law 5). Proposing the same record again settles it,
    /// because the two inserts conflict. The record of a last branch exists only with its work, so an abort settles that.
    fn unknown(&mut self, step: &mut Step<'_>) {
        if step.config.plays(Mutant::UnknownTakenForAborted) {
            self.abort(AbortReason::new(AbortKind::LogRefused, "the log did not answer"), step);
            return;
        }
        if let State::Proposing { maybe_written, branches, .. } = &mut self.state {
            if let Some(last) = branches.iter().find(|decided| decided.evidence.is_of_last_branch()) {
                let message =
                    format!("{}: the branch could not commit with the decision", last.branch.resource);
                self.enter(State::closing(AbortReason::new(AbortKind::LogRefused, &message)));
                self.propose(step);
                return;
            }
            // From now on "forgotten" may mean that the record was written and deleted since.
            *maybe_written = true;
        }
        if self.give_up_question(step) {
            return;
        }
        self.schedule_retry(step);
        if self.answer_by.is_none() && !self.waiters.is_empty() {
            self.answer_by = Some(step.now + step.config.unknown_bound);
        }
    }

    /// The log went back in time: a missing record does not mean abort, since it may have been lost (B4, B5).
    /// Waiting requests get the answer *unknown*. The log is asked again at the longest delay, since nothing changes
    /// until an operator releases the incarnation.
    fn doubted(&mut self, step: &mut Step<'_>) {
        if step.config.plays(Mutant::DoubtTakenForAborted) {
            self.abort(AbortReason::new(AbortKind::OwnerEnded, "the log has no record of it"), step);
            return;
        }
        if self.give_up_question(step) {
            return;
        }
        if let State::Closing { doubt, .. } = &mut self.state {
            *doubt = Doubt::Held;
        }
        self.answer_inquirers(step);
        self.answer_by = None;
        self.answer_unknown(step);
        self.attempts = self.attempts.saturating_add(1);
        self.retry_at = Some(step.now + step.config.retry.after(u32::MAX, self.fraction()));
    }

    /// Drops a closing that has failed, if only a question wanted it. Its proof may be outdated by the next attempt (B20).
    fn give_up_question(&mut self, step: &mut Step<'_>) -> bool {
        let is_question = self.is_adopted()
            && matches!(&self.state, State::Closing { reason, .. } if reason.kind == AbortKind::OwnerEnded)
            && self.branches.iter().all(|state| state.vote().is_none());
        if is_question {
            self.answer_unknown(step);
            self.state = State::Dropped;
        }
        is_question
    }

    /// Asks the register of a one-branch transaction.
    pub(super) fn send_settle(&mut self, step: &mut Step<'_>) {
        self.schedule_retry(step);
        for state in self.branches.iter() {
            let branch = state.branch.clone();
            step.order(Command::SendSettle { id: self.id, branch, attempt: self.attempts });
        }
        if self.answer_by.is_none() && !self.waiters.is_empty() {
            self.answer_by = Some(step.now + step.config.unknown_bound);
        }
    }

    /// The register of a one-branch transaction answered.
    pub(in crate::coordinator) fn register_answered(
        &mut self,
        branch: &Branch,
        answer: RegisterAnswer,
        step: &mut Step<'_>,
    ) -> Result<(), IllegalEvent> {
        match self.state {
            State::OnePhase { .. } | State::Settling { .. } => {}
            // A repeated answer, after the first one ended the transaction.
            State::Over(_) | State::Dropped => return Ok(()),
            State::Active
            | State::Preparing
            | State::Proposing { .. }
            | State::Closing { .. }
            | State::Committing
            | State::Aborting { .. } => return Err(self.illegal("answer of a register")),
        }
        let state = self.branches.get_mut(branch.id);
        let Some(state) = state.filter(|state| state.branch.resource == branch.resource) else {
            return Err(self.illegal("answer of another register"));
        };
        match answer {
            RegisterAnswer::Committed => {
                state.outcome = Some(BranchOutcome::Committed);
                self.end(Ending::Committed { read_only: false, heuristic: None }, step);
            }
            RegisterAnswer::Aborted(reason) => match self.then_close() {
                // The branch cannot commit by itself any more. If there are others, the log has the decision.
                Some(reason) => {
                    self.enter(State::closing(reason));
                    self.propose(step);
                }
                None => self.end_one_phase_aborted(reason, step),
            },
            RegisterAnswer::Forgotten => self.end(Ending::Forgotten, step),
            RegisterAnswer::Unknown => {
                if !matches!(self.state, State::Settling { .. }) {
                    self.enter(State::settling_own());
                }
                self.schedule_retry(step);
                if self.answer_by.is_none() && !self.waiters.is_empty() {
                    self.answer_by = Some(step.now + step.config.unknown_bound);
                }
            }
        }
        Ok(())
    }

    /// The reason with which the log must be closed after the register, if it must.
    fn then_close(&self) -> Option<AbortReason> {
        match &self.state {
            State::Settling { then_close, .. } => then_close.clone(),
            State::Active
            | State::Preparing
            | State::OnePhase { .. }
            | State::Proposing { .. }
            | State::Closing { .. }
            | State::Committing
            | State::Aborting { .. }
            | State::Over(_)
            | State::Dropped => None,
        }
    }

    pub(super) fn end_one_phase_aborted(&mut self, reason: AbortReason, step: &mut Step<'_>) {
        for state in self.branches.iter_mut() {
            state.outcome = Some(BranchOutcome::Aborted);
        }
        self.end_aborted(reason, step);
    }

    /// Every branch voted read-only: nothing was written anywhere, and nothing is logged (law 3).
    pub(super) fn end_read_only(&mut self, step: &mut Step<'_>) {
        self.end(Ending::Committed { read_only: true, heuristic: None }, step);
    }
}

//! Phase 2 at one branch: carries out the decision until the end is durable.
//!
//! A decision never changes, and the end of a branch is final (C8, E8).

use std::sync::Arc;

use super::{End, HeldBranch, State, Step};
use crate::coordinator::RegisterAnswer;
use crate::outcome::BranchOutcome;
use crate::participant::config::Mutant;
use crate::participant::{Command, IllegalEvent, SessionId};
use crate::vote::{AbortKind, AbortReason, Evidence, Vote};

impl HeldBranch {
    /// The decision is commit, and is durable.
    pub(in crate::participant) fn commit(
        &mut self,
        from: Option<SessionId>,
        decided: Evidence,
        step: &mut Step<'_>,
    ) {
        if self.decided.as_ref().is_some_and(|known| !known.same_execution(&decided)) {
            self.violation("received commit for two executions of one branch", step);
            self.send_failed(from, "the decision was to commit another execution of the branch", step);
            return;
        }
        match &self.state {
            State::Prepared { evidence, sure, .. } => {
                let prepared = sure.then(|| evidence.clone());
                self.run_commit(from, decided, prepared, step);
            }
            // Not remembered: the resource finds out how it ended (C10, law 8).
            State::Unknown => self.run_commit(from, decided, None, step),
            State::Committing { decided: known, .. } if known.same_execution(&decided) => {
                self.awaiting_end.extend(from);
            }
            State::Ended(End::Outcome { outcome, evidence })
                if evidence.as_ref().is_some_and(|evidence| evidence.same_execution(&decided)) =>
            {
                let outcome = outcome.clone();
                self.send_finished(from, outcome, step);
            }
            // The branch ended here, but not by a commit of this execution. Only the resource can tell
            // what became of it (H3).
            State::Ended(End::Outcome { .. } | End::Refused(_) | End::ReadOnly) => {
                self.run_commit(from, decided, None, step);
            }
            // A late Prepare began another execution (H3). Commit will come again after its hook has ended.
            State::Preparing { .. } => {
                self.send_failed(from, "another execution of the branch is being prepared", step);
            }
            // The same, and the other execution is being rolled back.
            State::Aborting { prepared: Some(other) } | State::AbortFailed { prepared: Some(other), .. }
                if !other.same_execution(&decided) =>
            {
                self.send_failed(from, "another execution of the branch is being rolled back", step);
            }
            State::Open { .. }
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Committing { .. }
            | State::Aborting { .. }
            | State::AbortFailed { .. }
            | State::Ended(End::Register(_)) => {
                // Never prepared here (E7), or ended in another way (E8): not acknowledged.
                self.violation("received commit for a branch that is not prepared here", step);
                self.send_failed(from, "the branch is not prepared here", step);
            }
        }
    }

    fn run_commit(
        &mut self,
        from: Option<SessionId>,
        decided: Evidence,
        prepared: Option<Evidence>,
        step: &mut Step<'_>,
    ) {
        if step.config.plays(Mutant::AcknowledgesEarly) {
            self.send_finished(from, BranchOutcome::Committed, step);
        }
        self.awaiting_end.extend(from);
        self.decided = Some(decided.clone());
        let (id, branch) = (self.id, self.branch.clone());
        self.state = State::Committing { decided: decided.clone(), prepared: prepared.clone() };
        step.order(Command::RunCommit { id, branch, decided, prepared });
    }

    /// The decision is abort.
    pub(in crate::participant) fn abort(&mut self, from: Option<SessionId>, step: &mut Step<'_>) {
        if self.decided.is_some() && !self.is_ended() && !self.holds_another_execution() {
            // Even if the commit hook has only failed so far: a decision never changes (C8, E8).
            self.violation("received abort for a branch after the decision to commit it", step);
            self.send_failed(from, "the decision was to commit the branch", step);
            return;
        }
        match &mut self.state {
            // The evidence goes along even if `sure` is false: only with it can the resource notice that a
            // person has committed the branch meanwhile (D8).
            State::Prepared { evidence, .. } => {
                let prepared = Some(evidence.clone());
                self.awaiting_end.extend(from);
                self.run_abort(prepared, step);
            }
            State::AbortFailed { prepared, .. } => {
                let prepared = prepared.clone();
                self.awaiting_end.extend(from);
                self.run_abort(prepared, step);
            }
            // A branch that is not remembered may still be prepared. The abort is remembered, so that a late
            // Prepare votes no (E3, E4).
            State::Open { .. } | State::Unknown => {
                self.awaiting_end.extend(from);
                self.run_abort(None, step);
            }
            State::Preparing { then_abort } => {
                let is_new = !std::mem::replace(then_abort, true);
                self.awaiting_end.extend(from);
                if is_new {
                    self.stop_waiting(step);
                }
            }
            State::Aborting { .. } => self.awaiting_end.extend(from),
            // It ended at its vote, or its register says aborted (H5).
            State::Ended(End::Refused(_) | End::ReadOnly | End::Register(RegisterAnswer::Aborted(_))) => {
                self.send_finished(from, BranchOutcome::Aborted, step);
            }
            State::Ended(End::Outcome { outcome, .. }) => {
                let outcome = outcome.clone();
                if outcome == BranchOutcome::Committed {
                    self.violation("received abort for a branch that is committed", step);
                }
                self.send_finished(from, outcome, step);
            }
            State::Ended(End::Register(RegisterAnswer::Committed)) => {
                self.violation("received abort for a branch that is committed in its own database", step);
                self.send_finished(from, BranchOutcome::Committed, step);
            }
            // Its register decides, not this message; or the commit of another execution is under way.
            State::OnePhase { .. }
            | State::Settling { .. }
            | State::Committing { .. }
            | State::Ended(End::Register(RegisterAnswer::Unknown | RegisterAnswer::Forgotten)) => {
                self.send_failed(
                    from,
                    "the branch is being committed, or its own database holds the decision",
                    step,
                );
            }
        }
    }

    /// Whether the execution that is prepared here is not the decided one: a late Prepare has executed the
    /// branch again after its end was forgotten (H3). This execution is rolled back.
    fn holds_another_execution(&self) -> bool {
        let (State::Prepared { evidence, .. } | State::Committing { prepared: Some(evidence), .. }) =
            &self.state
        else {
            return false;
        };
        self.decided.as_ref().is_some_and(|decided| !decided.same_execution(evidence))
    }

    pub(super) fn run_abort(&mut self, prepared: Option<Evidence>, step: &mut Step<'_>) {
        let (id, branch) = (self.id, self.branch.clone());
        self.state = State::Aborting { prepared: prepared.clone() };
        step.order(Command::RunAbort { id, branch, prepared });
    }

    /// The commit or the abort hook ended the branch.
    pub(in crate::participant) fn hook_ended(
        &mut self,
        outcome: &BranchOutcome,
        step: &mut Step<'_>,
    ) -> Result<(), IllegalEvent> {
        let evidence = match &self.state {
            State::Committing { decided, .. } => Some(decided.clone()),
            State::Aborting { prepared } => prepared.clone(),
            State::Unknown
            | State::Open { .. }
            | State::Preparing { .. }
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Prepared { .. }
            | State::AbortFailed { .. }
            | State::Ended(_) => return Err(self.illegal("end of a hook")),
        };
        self.state = State::Ended(End::Outcome { outcome: outcome.clone(), evidence });
        self.answer_end(outcome, step);
        for to in std::mem::take(&mut self.awaiting_vote) {
            let reason = AbortReason::new(AbortKind::LocalFailure, "the branch was already aborted");
            self.send_vote(to, Vote::Abort(reason), step);
        }
        Ok(())
    }

    /// The commit or the abort hook failed. The branch may have ended or not.
    pub(in crate::participant) fn hook_failed(
        &mut self,
        error: &Arc<str>,
        step: &mut Step<'_>,
    ) -> Result<(), IllegalEvent> {
        self.state = match &self.state {
            State::Committing { prepared: Some(evidence), .. } => State::Prepared {
                evidence: evidence.clone(),
                refusal: None,
                sure: false,
                last_inquiry: None,
                next_inquiry: Some(step.now + step.config.patience),
                quarantined: false,
            },
            // The next Commit, or the next scan that finds it, tries again.
            State::Committing { prepared: None, .. } => State::Unknown,
            State::Aborting { prepared } => State::AbortFailed {
                prepared: prepared.clone(),
                retry_at: step.now + step.config.inquiry_interval,
            },
            State::Unknown
            | State::Open { .. }
            | State::Preparing { .. }
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Prepared { .. }
            | State::AbortFailed { .. }
            | State::Ended(_) => return Err(self.illegal("failure of a hook")),
        };
        for to in std::mem::take(&mut self.awaiting_end) {
            self.send_failed(Some(to), error, step);
        }
        Ok(())
    }

    pub(super) fn answer_end(&mut self, outcome: &BranchOutcome, step: &mut Step<'_>) {
        for to in std::mem::take(&mut self.awaiting_end) {
            self.send_finished(Some(to), outcome.clone(), step);
        }
    }

    pub(super) fn send_finished(&self, to: Option<SessionId>, outcome: BranchOutcome, step: &mut Step<'_>) {
        if let Some(to) = to {
            let (id, branch) = (self.id, self.branch.clone());
            step.order(Command::SendFinished { to, id, branch, outcome });
        }
    }

    pub(super) fn send_failed(&self, to: Option<SessionId>, error: &str, step: &mut Step<'_>) {
        if let Some(to) = to {
            let (id, branch) = (self.id, self.branch.clone());
            step.order(Command::SendFailed { to, id, branch, error: error.into() });
        }
    }
}

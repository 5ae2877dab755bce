//! One branch at its participant: its states, and what happens up to its vote.

mod ended;
mod ending;
mod inquiring;
mod invariants;
mod register;
mod sessions;

use std::collections::VecDeque;

pub(super) use self::ended::EndedBranch;
use self::sessions::Sessions;
use super::IllegalEvent;
use super::config::{Config, Mutant};
use super::event::{BranchKey, Command, SessionId};
use crate::coordinator::{Operation, RegisterAnswer};
use crate::id::{Branch, InstanceId, TransactionId};
use crate::outcome::BranchOutcome;
use crate::time::Timestamp;
use crate::vote::{AbortKind, AbortReason, Evidence, Vote};

/// What each transition gets: the queue of orders, the settings, and the time.
#[derive(Debug)]
pub(super) struct Step<'a> {
    pub(super) commands: &'a mut VecDeque<Command>,
    pub(super) config: &'a Config,
    pub(super) now: Timestamp,
}

impl Step<'_> {
    fn order(&mut self, command: Command) {
        self.commands.push_back(command);
    }
}

/// Where a branch is.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum State {
    /// Nothing was done here, or this process does not remember it.
    Unknown,
    /// A local transaction is open.
    Open { deadline: Timestamp },
    /// The prepare hook runs.
    Preparing {
        /// Abort came meanwhile, and is carried out when the hook ends.
        then_abort: bool,
    },
    /// The one-phase commit hook runs.
    OnePhase {
        /// The outcome was requested meanwhile. The register is read if the hook cannot tell it.
        then_settle: bool,
    },
    /// The hook that reads the register runs.
    Settling {
        /// Whether local work may be open here. It was never asked to commit, and is rolled back.
        open: bool,
    },
    /// In doubt.
    Prepared {
        evidence: Evidence,
        /// Why Prepare gets a no. `None` only if the prepare hook of this process said yes to this execution.
        refusal: Option<AbortReason>,
        /// Whether this execution is certainly still prepared: false after a failed hook or a scan.
        sure: bool,
        last_inquiry: Option<Timestamp>,
        next_inquiry: Option<Timestamp>,
        /// Whether an inquiry was answered *quarantine*, and that was reported.
        quarantined: bool,
    },
    /// The commit hook runs.
    Committing { decided: Evidence, prepared: Option<Evidence> },
    /// The abort hook runs.
    Aborting { prepared: Option<Evidence> },
    /// The abort hook failed, and is run again at `retry_at`. The branch stays aborted.
    AbortFailed { prepared: Option<Evidence>, retry_at: Timestamp },
    /// Kept to answer repeated and late messages.
    Ended(End),
}

/// How a branch ended here.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum End {
    /// It voted no. If it is prepared nevertheless, a scan finds it.
    Refused(AbortReason),
    /// It voted read-only, and nothing is left to end.
    ReadOnly,
    /// The commit or the abort hook ended it.
    Outcome { outcome: BranchOutcome, evidence: Option<Evidence> },
    /// Its register has the outcome.
    Register(RegisterAnswer),
}

/// One branch.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct HeldBranch {
    id: TransactionId,
    branch: Branch,
    state: State,
    /// The execution that was decided to commit. This stays so if a hook fails (C8, E8).
    decided: Option<Evidence>,
    /// When it ended, if it has.
    ended_at: Option<Timestamp>,
    /// The sessions to send the vote to.
    awaiting_vote: Sessions,
    /// The sessions to tell how the branch has ended.
    awaiting_end: Sessions,
    /// The sessions to tell what the register holds.
    awaiting_register: Sessions,
}

impl HeldBranch {
    pub(super) fn unknown(id: TransactionId, branch: Branch) -> Self {
        Self {
            id,
            branch,
            state: State::Unknown,
            decided: None,
            ended_at: None,
            awaiting_vote: Sessions::default(),
            awaiting_end: Sessions::default(),
            awaiting_register: Sessions::default(),
        }
    }

    fn key(&self) -> BranchKey {
        BranchKey { id: self.id, branch: self.branch.id }
    }

    pub(super) fn is_ended(&self) -> bool {
        matches!(self.state, State::Ended(_))
    }

    /// Whether nothing is known of it, so that it need not be stored.
    pub(super) fn is_blank(&self) -> bool {
        self.state == State::Unknown && self.decided.is_none()
    }

    pub(super) fn is_work_of(&self, instance: InstanceId) -> bool {
        self.branch.instance == instance
            && !matches!(self.state, State::Unknown | State::Prepared { quarantined: true, .. })
    }

    pub(super) fn is_only_found(&self) -> bool {
        self.branch.instance.is_nil()
            && self.decided.is_none()
            && matches!(self.state, State::Prepared { refusal: Some(_), quarantined: false, .. })
    }

    /// When to roll back open work, to run the abort hook again, or to inquire.
    pub(super) fn deadline(&self) -> Option<Timestamp> {
        match self.state {
            State::Open { deadline } | State::AbortFailed { retry_at: deadline, .. } => Some(deadline),
            State::Prepared { next_inquiry, .. } => next_inquiry,
            State::Unknown
            | State::Preparing { .. }
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Committing { .. }
            | State::Aborting { .. }
            | State::Ended(_) => None,
        }
    }

    fn illegal(&self, event: &'static str) -> IllegalEvent {
        let state = match self.state {
            State::Unknown => "unknown",
            State::Open { .. } => "open",
            State::Preparing { .. } => "preparing",
            State::OnePhase { .. } => "one-phase",
            State::Settling { .. } => "settling",
            State::Prepared { .. } => "prepared",
            State::Committing { .. } => "committing",
            State::Aborting { .. } => "aborting",
            State::AbortFailed { .. } => "abort failed",
            State::Ended(_) => "ended",
        };
        IllegalEvent { key: self.key(), event, state }
    }

    /// The state's name for the checkers, in more detail than in an [`IllegalEvent`].
    #[cfg(pactum_mutants)]
    pub(super) fn state_name(&self) -> &'static str {
        match &self.state {
            State::Unknown => "commit failed",
            State::Open { .. } => "open",
            State::Preparing { then_abort: false } => "preparing",
            State::Preparing { then_abort: true } => "preparing, then abort",
            State::OnePhase { .. } => "one-phase",
            State::Settling { .. } => "settling",
            State::Prepared { quarantined: false, .. } => "prepared",
            State::Prepared { quarantined: true, .. } => "in quarantine",
            State::Committing { .. } => "committing",
            State::Aborting { .. } => "aborting",
            State::AbortFailed { .. } => "abort failed",
            State::Ended(End::Refused(_)) => "refused",
            State::Ended(End::ReadOnly) => "read-only",
            State::Ended(End::Outcome { outcome: BranchOutcome::Committed, .. }) => "committed",
            State::Ended(End::Outcome { outcome: BranchOutcome::Aborted, .. }) => "aborted",
            State::Ended(End::Outcome { outcome: BranchOutcome::Heuristic(_), .. }) => {
                "ended without the decision"
            }
            State::Ended(End::Register(RegisterAnswer::Committed)) => "register committed",
            State::Ended(End::Register(_)) => "register aborted",
        }
    }

    fn violation(&self, what: &str, step: &mut Step<'_>) {
        step.order(Command::ReportViolation { key: self.key(), what: what.into() });
    }

    /// Local work was begun here.
    pub(super) fn enlisted(&mut self, deadline: Timestamp, step: &mut Step<'_>) {
        match self.state {
            State::Unknown => self.state = State::Open { deadline },
            // The branch had ended before: the work is rolled back.
            State::Ended(_) => self.run_abort(None, step),
            // Repeated, since the answer was lost (E11).
            State::Open { .. }
            | State::Preparing { .. }
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Prepared { .. }
            | State::Committing { .. }
            | State::Aborting { .. }
            | State::AbortFailed { .. } => {}
        }
    }

    // ---- phase 1 -------------------------------------------------------------------------------

    /// Prepare came.
    pub(super) fn prepare(
        &mut self,
        from: SessionId,
        operation: Option<Operation>,
        deadline: Timestamp,
        step: &mut Step<'_>,
    ) {
        let aborted =
            matches!(&self.state, State::Ended(End::Outcome { outcome: BranchOutcome::Aborted, .. }));
        let again = step.config.plays(Mutant::PreparesAfterAbort) && aborted;
        // One-shot work is not executed again once its commit was decided, even if the hook has only failed
        // so far: a second execution could take the name of the first.
        let executes = match (&self.state, &operation) {
            (State::Open { .. }, _) => true,
            (State::Unknown, Some(_)) => self.decided.is_none(),
            _ => false,
        };
        if executes || again {
            if step.config.plays(Mutant::VotesBeforeDurable) {
                let early = Vote::Commit(Evidence::new("x1", ""));
                self.send_vote(from, early, step);
            }
            self.awaiting_vote.insert(from);
            self.state = State::Preparing { then_abort: false };
            let (id, branch) = (self.id, self.branch.clone());
            step.order(Command::RunPrepare { id, branch, operation, deadline });
            return;
        }
        match &self.state {
            // The running hook's vote answers this one, too (E2).
            State::Preparing { .. } => {
                self.awaiting_vote.insert(from);
            }
            State::Prepared { evidence, refusal: None, .. } => {
                let vote = Vote::Commit(evidence.clone());
                self.send_vote(from, vote, step);
            }
            // Its yes was counted, and a no would contradict it.
            State::Prepared { .. } if self.decided.is_some() => {}
            State::Ended(End::ReadOnly) => self.send_vote(from, Vote::ReadOnly, step),
            State::Prepared { refusal: Some(reason), .. } | State::Ended(End::Refused(reason)) => {
                let vote = Vote::Abort(reason.clone());
                self.send_vote(from, vote, step);
            }
            // The local transaction was lost, or never begun. The vote is remembered, so that the answer
            // stays the same.
            State::Unknown if self.decided.is_none() => {
                let reason = AbortReason::new(
                    AbortKind::LocalFailure,
                    "the participant has no open work of this branch",
                );
                self.send_vote(from, Vote::Abort(reason.clone()), step);
                self.state = State::Ended(End::Refused(reason));
            }
            // Prepare came after Abort (E3).
            State::Aborting { .. }
            | State::AbortFailed { .. }
            | State::Ended(End::Outcome { outcome: BranchOutcome::Aborted, .. }) => {
                let reason = AbortReason::new(AbortKind::LocalFailure, "the branch was already aborted");
                self.send_vote(from, Vote::Abort(reason), step);
            }
            // Late: the vote is not needed any more.
            State::Unknown
            | State::Open { .. }
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Committing { .. }
            | State::Ended(End::Outcome { .. } | End::Register(_)) => {}
        }
    }

    /// The running hook's work is not needed any more.
    fn stop_waiting(&self, step: &mut Step<'_>) {
        step.order(Command::StopWaiting { id: self.id, branch: self.branch.clone() });
    }

    fn send_vote(&self, to: SessionId, vote: Vote, step: &mut Step<'_>) {
        step.order(Command::SendVote { to, id: self.id, branch: self.branch.clone(), vote });
    }

    /// The prepare hook ended.
    pub(super) fn prepare_finished(&mut self, vote: &Vote, step: &mut Step<'_>) -> Result<(), IllegalEvent> {
        let State::Preparing { then_abort } = self.state else {
            return Err(self.illegal("end of the prepare hook"));
        };
        let asked = std::mem::take(&mut self.awaiting_vote);
        match vote {
            Vote::Commit(evidence) if then_abort => self.run_abort(Some(evidence.clone()), step),
            Vote::Commit(evidence) => {
                let evidence = evidence.clone();
                self.state = State::Prepared {
                    evidence,
                    refusal: None,
                    sure: true,
                    last_inquiry: Some(step.now),
                    next_inquiry: Some(step.now + step.config.patience),
                    quarantined: false,
                };
            }
            Vote::ReadOnly => self.state = State::Ended(End::ReadOnly),
            Vote::Abort(reason) => self.state = State::Ended(End::Refused(reason.clone())),
        }
        if !matches!(self.state, State::Aborting { .. }) {
            for to in asked {
                self.send_vote(to, vote.clone(), step);
            }
            // After a no or a read-only vote nothing is left to abort: answer an Abort that came meanwhile.
            self.answer_end(&BranchOutcome::Aborted, step);
        }
        Ok(())
    }

    /// The enlistment was refused: the local work is rolled back.
    pub(super) fn enlist_refused(&mut self, step: &mut Step<'_>) -> Result<(), IllegalEvent> {
        if !matches!(self.state, State::Open { .. }) {
            return Err(self.illegal("refused enlistment"));
        }
        self.run_abort(None, step);
        Ok(())
    }

    /// The [`deadline`](Self::deadline) has passed.
    pub(super) fn handle_timeout(&mut self, step: &mut Step<'_>) {
        match &mut self.state {
            State::Open { .. } => self.run_abort(None, step),
            State::AbortFailed { prepared, .. } => {
                let prepared = prepared.clone();
                self.run_abort(prepared, step);
            }
            // Not only after a scan: that does not find a branch that was ended by hand (D8).
            State::Prepared { evidence, .. } => {
                let evidence = evidence.clone();
                self.inquire(evidence, step);
            }
            State::Unknown
            | State::Preparing { .. }
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Committing { .. }
            | State::Aborting { .. }
            | State::Ended(_) => {}
        }
    }
}

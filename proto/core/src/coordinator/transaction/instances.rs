//! Participants that come and go while a transaction needs them.

use super::{BranchState, State, Step, Transaction};
use crate::coordinator::Mutant;
use crate::coordinator::command::Command;
use crate::id::{BranchId, InstanceId, ResourceName};
use crate::vote::{AbortKind, AbortReason};

impl Transaction {
    /// A Prepare was certainly not handed to any session.
    pub(in crate::coordinator) fn prepare_not_sent(&mut self, id: BranchId) {
        let Some(branch) = self.branches.get_mut(id) else {
            return;
        };
        match &mut self.state {
            State::Preparing => {}
            State::OnePhase { handed_over } => *handed_over = handed_over.saturating_sub(1),
            State::Active
            | State::Settling { .. }
            | State::Proposing { .. }
            | State::Closing { .. }
            | State::Committing
            | State::Aborting { .. }
            | State::Over(_)
            | State::Dropped => return,
        }
        branch.not_attached = true;
        branch.last_error = Some("no participant that can prepare it is attached".to_owned().into());
    }

    /// An instance attached: sends at once what waits for it.
    pub(in crate::coordinator) fn instance_attached(
        &mut self,
        resource: &ResourceName,
        instance: InstanceId,
        step: &mut Step<'_>,
    ) {
        let concerned = |state: &BranchState| {
            state.branch.resource == *resource && !state.has_voted() && state.outcome.is_none()
        };
        match self.state {
            State::Preparing | State::OnePhase { .. } => {
                let mut any = false;
                for state in self.branches.iter_mut().filter(|state| concerned(state)) {
                    // A one-shot branch without an instance goes to the first one that attaches, and to no other
                    // after that.
                    if state.branch.instance.is_nil() {
                        state.branch.instance = instance;
                    }
                    if state.branch.instance == instance {
                        state.not_attached = false;
                        any = true;
                    }
                }
                if any {
                    self.send_prepares(step);
                }
            }
            State::Settling { .. } if self.branches.iter().any(concerned) => {
                self.send_settle(step);
            }
            State::Committing | State::Aborting { .. } => {
                if self
                    .branches
                    .iter()
                    .any(|state| state.branch.resource == *resource && state.outcome.is_none())
                {
                    self.restore_order(resource, step);
                    self.send_decisions_to(|state| state.branch.resource == *resource, step);
                }
            }
            State::Active
            | State::Settling { .. }
            | State::Proposing { .. }
            | State::Closing { .. }
            | State::Over(_)
            | State::Dropped => {}
        }
    }

    /// An instance is lost, and with it the local transactions that it held open. A transaction that still needs
    /// its vote is aborted at once, and not at its deadline. A branch that has voted is prepared, and any instance
    /// of its resource may finish it.
    pub(in crate::coordinator) fn instance_lost(
        &mut self,
        resource: &ResourceName,
        instance: InstanceId,
        step: &mut Step<'_>,
    ) {
        let mut missed = false;
        for state in self.branches.iter_mut().filter(|state| {
            state.branch.resource == *resource && state.branch.instance == instance && !state.has_voted()
        }) {
            // The abort does not wait for this branch: if it is prepared, it will inquire.
            state.not_attached = true;
            missed = true;
            // It may be prepared although its vote did not arrive.
            if self.state == State::Preparing {
                step.order(Command::LeaveToInquiry { id: self.id, branch: state.branch.clone() });
            }
        }
        if !missed && !step.config.plays(Mutant::LostInstanceAbortsProposed) {
            return;
        }
        match self.state {
            State::Active | State::Preparing | State::OnePhase { handed_over: 0 } => {
                let message = format!("the participant of {resource} is no longer connected");
                self.abort(AbortReason::new(AbortKind::NotAttached, &message), step);
            }
            State::Proposing { .. } if step.config.plays(Mutant::LostInstanceAbortsProposed) => {
                self.abort(
                    AbortReason::new(AbortKind::NotAttached, "its participant is no longer connected"),
                    step,
                );
            }
            // The proposal went to the branch's own register, which any instance of the resource may ask.
            State::OnePhase { .. } => {
                self.enter(State::settling_own());
                self.send_settle(step);
            }
            // The abort does not wait for a lost instance.
            State::Aborting { .. } => self.check_finished(step),
            State::Settling { .. }
            | State::Proposing { .. }
            | State::Closing { .. }
            | State::Committing
            | State::Over(_)
            | State::Dropped => {}
        }
    }
}

//! Carries out the core's orders: hooks, messages, reports.

use std::sync::atomic::Ordering;

use pactum_core::coordinator::RegisterAnswer;
use pactum_core::id::{Branch, PreparedName, TransactionId};
use pactum_core::participant::{BranchKey, Command, Event, SessionId};
use pactum_core::vote::{AbortKind, AbortReason, Evidence, Vote};
use tokio::sync::mpsc::error::TrySendError;
use tokio::time::Instant;
use tracing::field::Empty;
use tracing::{Span, debug, error, error_span, warn};

use super::CoreDriver;
use crate::participant::hooks::{Due, Hook};
use crate::participant::resource::BranchContext;
use crate::participant::streams::batch::Outgoing;
use crate::participant::streams::wire;

impl CoreDriver {
    pub(super) fn carry_out(&mut self) {
        loop {
            while let Some(command) = self.core.poll_command() {
                self.order(command);
            }
            if self.refused.is_empty() {
                break;
            }
            // Report them as if the hooks had run.
            for event in std::mem::take(&mut self.refused) {
                self.hook_ended(event);
            }
        }
        for served in self.resources.values_mut().filter(|served| !served.round.is_empty()) {
            served.runner.start(std::mem::take(&mut served.round));
        }
    }

    fn order(&mut self, command: Command) {
        match command {
            Command::RunPrepare { id, branch, operation, deadline } => {
                let deadline = self.clock.instant(deadline);
                self.open.remove(&BranchKey { id, branch: branch.id });
                self.start(id, &branch, Some(deadline), Hook::Prepare { operation });
            }
            Command::RunOnePhase { id, branch, operation, deadline } => {
                let deadline = self.clock.instant(deadline);
                self.open.remove(&BranchKey { id, branch: branch.id });
                self.start(id, &branch, Some(deadline), Hook::OnePhase { operation });
            }
            Command::RunSettle { id, branch } => {
                self.open.remove(&BranchKey { id, branch: branch.id });
                self.start(id, &branch, None, Hook::Settle);
            }
            Command::RunCommit { id, branch, decided, prepared } => {
                self.inquiries.ended(&BranchKey { id, branch: branch.id });
                self.start(id, &branch, None, Hook::Commit { decided, prepared });
            }
            Command::RunAbort { id, branch, prepared } => {
                let key = BranchKey { id, branch: branch.id };
                self.open.remove(&key);
                self.inquiries.ended(&key);
                self.start(id, &branch, None, Hook::Abort { prepared });
            }
            Command::StopWaiting { id, branch } => {
                let context = self.context(id, &branch, None);
                if let (Some(served), Some(context)) = (self.resources.get(&branch.resource), context) {
                    served.runner.stop_waiting(context);
                }
            }
            Command::SendVote { to, id, branch, vote } => self.send(to, Outgoing::vote(id, branch, vote)),
            Command::SendFinished { to, id, branch, outcome } => {
                self.send(to, Outgoing::finished(id, branch, outcome));
            }
            Command::SendFailed { to, id, branch, error } => {
                self.send(to, wire::failed(id, branch, &error));
            }
            Command::SendRegisterAnswer { to, id, branch, answer } => {
                self.send(to, wire::register_answer(id, branch, answer));
            }
            Command::SendInquiry { id, branch, evidence } => {
                self.inquire(BranchKey { id, branch: branch.id }, branch, evidence);
            }
            Command::Forget { branch, id } => {
                self.inquiries.ended(&BranchKey { id, branch: branch.id });
                self.forget(id, &branch);
            }
            Command::ReportQuarantine { key } => self.inquiries.quarantined(key),
            Command::ReportViolation { key, what } => {
                self.shared.violations.fetch_add(1, Ordering::Relaxed);
                error!(gid = %key.id.gid, branch = %key.branch, what, "a message broke the protocol");
            }
        }
    }

    pub(super) fn send_inquiry(&mut self, key: BranchKey, branch: Branch, evidence: Evidence) {
        let id = key.id;
        let owner = self.peers.owner(id.incarnation);
        let to_owner = self.inquiries.ask(key, &branch, &evidence, owner.is_some());
        let other = if to_owner { None } else { self.peers.other_than(id.incarnation) };
        // If no coordinator is attached, the core asks again later.
        if let Some(to) = other.or(owner) {
            debug!(gid = %id.gid, branch = %branch.id, session = to.0, "asking for the decision");
            self.send(to, wire::inquiry(id, branch, evidence));
        }
    }

    /// Puts a message into a session's outbox, and ends the session if that is full. If the session has
    /// ended, the coordinator asks again on its next one.
    pub(super) fn send(&mut self, to: SessionId, message: impl Into<Outgoing>) {
        let Some(peer) = self.peers.get(to) else { return };
        if let Err(refused) = peer.outbox.try_send(message.into()) {
            if matches!(refused, TrySendError::Full(_)) {
                warn!(session = to.0, "closing a session that reads too slowly");
            }
            self.detached(to);
        }
    }

    fn context(
        &mut self,
        id: TransactionId,
        branch: &Branch,
        deadline: Option<Instant>,
    ) -> Option<BranchContext> {
        if self.cluster.is_none() {
            self.cluster = self.shared.cluster();
        }
        let cluster = self.cluster.clone()?;
        Some(BranchContext {
            name: PreparedName { cluster, id, branch: branch.id },
            deadline: deadline.unwrap_or(self.now).into_std(),
        })
    }

    /// Adds a hook to be run at the end of the round.
    fn start(&mut self, id: TransactionId, branch: &Branch, deadline: Option<Instant>, hook: Hook) {
        self.running += 1;
        let key = BranchKey { id, branch: branch.id };
        let foreign = !branch.instance.is_nil() && branch.instance != self.shared.instance;
        let is_operation = matches!(hook, Hook::Prepare { operation: Some(_) });
        self.has_operations |= is_operation;
        let has_left = self.leaving.as_ref().is_some_and(|leaving| leaving.heard_at() <= self.now);
        let refusal = if self.stopping && matches!(hook, Hook::Prepare { .. }) || is_operation && has_left {
            Some("the participant is shutting down")
        } else if is_operation && self.shared.is_draining() {
            // Work that has begun continues. This has not.
            Some("the participant is draining and takes no new branches")
        } else if foreign && matches!(hook, Hook::Prepare { .. } | Hook::OnePhase { .. }) {
            // If the operation also ran here, it could be committed twice.
            Some("the branch belongs to another instance of the resource")
        } else {
            None
        };
        let context = self.context(id, branch, deadline);
        let served = self.resources.get_mut(&branch.resource);
        let (None, Some(served), Some(context)) = (refusal, served, context) else {
            let problem = refusal.unwrap_or(match self.cluster {
                Some(_) => "this participant does not have the resource",
                None => "the cluster is not known yet, because no coordinator has been connected",
            });
            self.refused.push(refused(key, &hook, problem));
            return;
        };
        // At level ERROR, so that a filter for warnings keeps the span's fields.
        let span = error_span!(
            "hook",
            hook = hook.name(),
            gid = %id.gid,
            branch = %branch.id,
            resource = %branch.resource,
            traceparent = Empty,
        );
        // Make it a child of the coordinator's span, for programs that collect traces.
        if matches!(hook, Hook::Prepare { .. } | Hook::OnePhase { .. })
            && let Some(traceparent) = self.traceparents.remove(&key)
        {
            span.record("traceparent", traceparent);
        }
        served.round.push(Due { hook, branch: context, span });
    }

    fn forget(&mut self, id: TransactionId, branch: &Branch) {
        let context = self.context(id, branch, None);
        if let (Some(served), Some(branch)) = (self.resources.get_mut(&branch.resource), context) {
            served.round.push(Due { hook: Hook::Forget, branch, span: Span::none() });
        }
    }
}

/// The result of a hook that cannot be run.
fn refused(key: BranchKey, hook: &Hook, problem: &str) -> Event {
    match hook {
        Hook::Prepare { .. } => {
            let reason = AbortReason::new(AbortKind::NotAttached, problem);
            Event::PrepareFinished { key, vote: Vote::Abort(reason) }
        }
        Hook::OnePhase { .. } | Hook::Settle => Event::RegisterRead { key, answer: RegisterAnswer::Unknown },
        // Forget has no answer, and is never refused.
        Hook::Commit { .. } | Hook::Abort { .. } | Hook::Forget => {
            Event::HookFailed { key, error: problem.into() }
        }
    }
}

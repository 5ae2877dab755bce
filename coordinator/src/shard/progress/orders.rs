//! Records the core's orders.

use std::sync::Arc;

use pactum_core::coordinator::{Answer, Command, RequestId};
use pactum_core::id::{Branch, Gid, Incarnation};
use pactum_core::outcome::Decision;
use pactum_core::time::Timestamp;

use super::{Stage, TransactionProgress, decided};
use crate::metrics::{CallKind, Phase};
use crate::shard::history::{Detail, StepKind};

impl TransactionProgress {
    /// Records an order before it is carried out.
    pub(in crate::shard) fn on_order(&mut self, command: &Command, own: Option<Incarnation>, now: Timestamp) {
        match command {
            Command::Opened { id, recovered } => {
                self.opened(*id, Some(id.incarnation) == own, recovered.as_deref(), now);
            }
            Command::Ended { id, outcome } => {
                self.end_trace(id.gid, outcome.as_ref(), now);
                self.ended(id.gid, outcome.as_ref(), now);
            }
            Command::SendPrepare { id, branch, one_phase, attempt, .. } => {
                if !self.asks(id.gid, branch, Some(*one_phase), None, *attempt, now) {
                    return;
                }
                self.trace(id.gid, |traced, spans| traced.begin("prepare", Some(branch), spans, now));
                let what = if *one_phase { &"one-phase" } else { &"" };
                let detail = if *attempt == 1 && !one_phase {
                    Detail::Resource(branch.resource.clone())
                } else {
                    attempt_of(what, *attempt)
                };
                self.note_if(*attempt, id.gid, StepKind::PrepareSent, branch, detail, now);
            }
            Command::SendCommit { id, branch, attempt, .. } => {
                if self.asks(id.gid, branch, None, Some(Stage::Committing), *attempt, now) {
                    self.trace(id.gid, |traced, spans| traced.begin("commit", Some(branch), spans, now));
                    let detail = attempt_of(&"commit", *attempt);
                    self.note_if(*attempt, id.gid, StepKind::Sent, branch, detail, now);
                }
            }
            Command::SendAbort { id, branch, attempt } => {
                if self.asks(id.gid, branch, None, Some(Stage::Aborting), *attempt, now) {
                    self.trace(id.gid, |traced, spans| traced.begin("abort", Some(branch), spans, now));
                    let detail = attempt_of(&"abort", *attempt);
                    self.note_if(*attempt, id.gid, StepKind::Sent, branch, detail, now);
                }
            }
            Command::SendSettle { id, branch, attempt } => {
                if self.asks(id.gid, branch, Some(true), None, *attempt, now) {
                    let detail = attempt_of(&"question to its own database", *attempt);
                    self.note_if(*attempt, id.gid, StepKind::Sent, branch, detail, now);
                }
            }
            Command::Propose { record } => self.proposed(record.id.gid, record.decision, now),
            Command::Reply { request, answer } => self.replied(*request, answer, now),
            Command::RecordHeuristic { outcome, .. } => self.metrics.heuristic(*outcome),
            Command::LookUp { .. }
            | Command::RecordUndecided { .. }
            | Command::ForgetUndecided { .. }
            | Command::RecordFinished { .. }
            | Command::LeaveToInquiry { .. }
            | Command::ReportViolation { .. } => {}
        }
    }

    /// Notes a message to a branch: a Prepare (`Some(true)` for one-phase commit), or a decision with its `stage`.
    /// Returns whether the transaction is open.
    fn asks(
        &mut self,
        gid: Gid,
        branch: &Branch,
        prepare: Option<bool>,
        stage: Option<Stage>,
        attempt: u32,
        now: Timestamp,
    ) -> bool {
        let Self { open, doubts, meters, metrics, voting, .. } = self;
        let Some(progress) = open.get_mut(&gid) else { return false };
        if prepare.is_some() && progress.stage == Stage::Open {
            progress.prepared = now;
            progress.enter(Stage::Preparing, now);
            *voting += 1;
        }
        if let Some(stage) = stage.filter(|stage| *stage != progress.stage) {
            *voting -= usize::from(progress.stage == Stage::Preparing);
            progress.enter(stage, now);
        }
        if stage.is_some() || prepare == Some(true) {
            progress.enter_doubt(doubts, now);
        }
        let meter = match progress.asked(branch.id) {
            Some(asked) => Arc::clone(&asked.meter),
            None => Self::meter_of(meters, metrics, &branch.resource),
        };
        progress.asks(branch.id, &meter, stage.is_some(), attempt);
        true
    }

    /// Records only the first, second, fourth, eighth attempt and so on, so that stuck transactions do not fill the
    /// history.
    fn note_if(
        &mut self,
        attempt: u32,
        gid: Gid,
        kind: StepKind,
        branch: &Branch,
        detail: Detail,
        now: Timestamp,
    ) {
        if attempt.is_power_of_two() {
            self.note(gid, kind, Some(branch.id), detail, now);
        }
    }

    fn proposed(&mut self, gid: Gid, decision: Decision, now: Timestamp) {
        let Some(progress) = self.open.get_mut(&gid) else { return };
        progress.enter_doubt(&mut self.doubts, now);
        if progress.stage == Stage::Deciding {
            return; // Proposed again.
        }
        if decision == Decision::Commit && progress.stage == Stage::Preparing {
            self.meter.took(Phase::Prepare, now.since(progress.since));
        }
        self.voting -= usize::from(progress.stage == Stage::Preparing);
        progress.enter(Stage::Deciding, now);
        self.trace(gid, |traced, spans| traced.begin("decide", None, spans, now));
        self.note(gid, StepKind::Deciding, None, Detail::Plain(decided(decision)), now);
    }

    fn replied(&mut self, request: RequestId, answer: &Answer, now: Timestamp) {
        if self.enlisting.front().is_none_or(|(first, ..)| *first != request) {
            return;
        }
        if let Some((_, gid, branch)) = self.enlisting.pop_front() {
            let is_in = *answer == Answer::Enlisted;
            self.count(&branch.resource, if is_in { CallKind::EnlistOk } else { CallKind::EnlistRefused });
            if is_in {
                let detail = Detail::Resource(branch.resource);
                self.note(gid, StepKind::Enlisted, Some(branch.id), detail, now);
            }
        }
    }

    /// A decision could not be sent, since no instance is attached.
    pub(in crate::shard) fn not_delivered(&mut self, branch: &Branch, decision: Decision) {
        let call = match decision {
            Decision::Commit => CallKind::CommitNotAttached,
            Decision::Abort => CallKind::AbortNotAttached,
        };
        self.count(&branch.resource, call);
    }
}

fn attempt_of(what: &'static &'static str, attempt: u32) -> Detail {
    Detail::Attempt(what, u16::try_from(attempt).unwrap_or(u16::MAX))
}

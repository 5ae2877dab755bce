//! Performs an act exactly as planned, or not at all.
//!
//! Two operators may act at once, at the same or at different coordinators. The audit puts their acts in one order,
//! because each act writes its beginning there before it does anything. An act is refused if an earlier one on the same
//! target has not ended. If other acts on the target were added since the plan was checked, the plan is checked again,
//! and the act is refused if the state has changed. So the first of two operators succeeds, and the second sees what has
//! changed.

use std::collections::BTreeSet;

use pactum_core::id::Incarnation;
use pactum_core::outcome::Decision;
use pactum_proto::error::ErrorCode;
use pactum_proto::v1;

use super::super::Admin;
use super::gather::log_failed;
use super::given::Act;
use super::plan::{Planned, Work};
use super::state::{PlannedState, TransactionState};
use super::trail::Begun;
use super::{ActionRefusal, Actor, End};
use crate::decision_log::{AuditDraft, AuditEntry, AuditKind};
use crate::error::ServiceError;

/// How many earlier audit entries are searched for unfinished acts. Older unfinished acts are ignored.
const RECENT: u32 = 1000;

impl Admin {
    /// Performs an act in the state that it was planned for.
    pub(super) async fn perform(
        &self,
        act: Act,
        hash: &str,
        reason: &str,
        caller: &Actor,
    ) -> Result<v1::PerformActResponse, ServiceError> {
        let head = self.trail.head().await.map_err(|error| log_failed(&error))?;
        let planned = self.plan(&act).await?;
        if !planned.hash.eq_ignore_ascii_case(hash) {
            self.metrics.act(planned.name(), "changed");
            return Err(changed(&planned).into());
        }
        // Refused attempts are audited as well.
        let draft = self.beginning(&planned, reason, caller);
        let begun = self.trail.begin(draft, head).await.map_err(|error| ServiceError::LogFailed {
            why: format!(
                "{}: the act could not be written to the audit, so it was not started",
                crate::decision_log::causes::chain(&error)
            ),
        })?;
        let AuditEntry { number, draft, .. } = &begun.entry;
        let AuditDraft { act: name, target, .. } = draft;
        let Actor { who, origin } = caller;
        tracing::info!(target: "pactum::audit", number, who, origin, act = name, on = target, reason, "an act begins");
        let work = self.may_go_on(&begun, &planned).await;
        let overruled = if let Ok(Work::Overrule { commit, .. }) = &work { Some(*commit) } else { None };
        let end = match work {
            Ok(work) => self.carry_out(work, reason).await,
            Err(refusal) => End::Refused(refusal),
        };
        self.metrics.act(planned.name(), end.name());
        if let (Some(commit), End::Done(_)) = (overruled, &end) {
            self.metrics.overruled(if commit { Decision::Commit } else { Decision::Abort });
        }
        let (after, transaction) = self.afterwards(&planned).await;
        self.told(&begun, end, after, transaction).await
    }

    fn beginning(&self, planned: &Planned, reason: &str, caller: &Actor) -> AuditDraft {
        AuditDraft {
            kind: AuditKind::Begun,
            begun: None,
            who: caller.who.clone(),
            origin: caller.origin.clone(),
            act: planned.name().to_owned(),
            target: planned.act.target(),
            reason: reason.to_owned(),
            plan: planned.text(),
            before: planned.state.json(),
            after: String::new(),
            result: String::new(),
            incarnation: self.lifecycle.own(),
        }
    }

    /// What to do, unless the plan is refused or another act has interfered.
    async fn may_go_on(&self, begun: &Begun, planned: &Planned) -> Result<Work, ActionRefusal> {
        let work = planned.work.clone()?;
        let not_read = |why: String| ActionRefusal::new(ErrorCode::LogUnavailable, why);
        let recent = self.trail.before(begun.entry.number, RECENT).await;
        let recent = recent.map_err(|error| not_read(log_failed(&error).to_string()))?;
        let target = &begun.entry.draft.target;
        let ended: BTreeSet<u64> = recent.iter().filter_map(|entry| entry.draft.begun).collect();
        let others = || recent.iter().filter(|entry| touches(&entry.draft.target, target));
        let live = self.live();
        let is_open = |entry: &&AuditEntry| {
            entry.draft.kind == AuditKind::Begun
                && !ended.contains(&entry.number)
                && entry.draft.incarnation.is_some_and(|incarnation| live.contains(&incarnation))
        };
        if let Some(AuditEntry { number, draft, .. }) = others().find(is_open) {
            let message =
                format!("{} is already acting on it (entry {number} of the audit: {})", draft.who, draft.act);
            return Err(ActionRefusal::new(ErrorCode::PlanChanged, message));
        }
        if others().any(|entry| entry.number > begun.head) {
            let now = self.plan(&planned.act).await.map_err(|error| not_read(error.to_string()))?;
            if now.hash != planned.hash {
                return Err(changed(&now));
            }
            return now.work;
        }
        Ok(work)
    }

    /// All living coordinators.
    fn live(&self) -> BTreeSet<Incarnation> {
        let members = self.lifecycle.members().into_iter().map(|member| member.incarnation);
        members.chain(self.lifecycle.own()).collect()
    }

    pub(super) async fn carry_out(&self, work: Work, reason: &str) -> End {
        match work {
            Work::Retry { id, record } => self.retry(id, record),
            Work::Resolve { id, branches } => self.resolve(id, branches, reason).await,
            Work::Overrule { id, branch, evidence, commit, driven } => {
                self.overrule(id, &branch, &evidence, commit, driven).await
            }
            Work::GiveUp { id, branch } => self.give_up(id, branch).await,
            Work::Unblock { record, branch } => self.unblock(record, &branch).await,
            Work::Forget { id } => self.forget(id).await,
            Work::Release(which) => self.release(which, reason).await,
            Work::Drain { resource, instance, draining } => self.drain(&resource, instance, draining).await,
        }
    }

    /// The state after an act, for the audit, with the transaction.
    async fn afterwards(&self, planned: &Planned) -> (String, Option<v1::Transaction>) {
        match self.state_of(&planned.act).await {
            Ok((state, transaction)) => (state.json(), transaction),
            Err(error) => (not_known(&error), None),
        }
    }

    /// The current state of an act's target.
    pub(super) async fn state_of(
        &self,
        act: &Act,
    ) -> Result<(PlannedState, Option<v1::Transaction>), ServiceError> {
        match act {
            Act::Retry { .. } | Act::Resolve { .. } | Act::Overrule { .. } | Act::Forget { .. } => {
                let at = if let Act::Overrule { resource, .. } = act { Some(resource) } else { None };
                let subject = self.subject(act.gid().unwrap_or_default(), at).await?;
                Ok((PlannedState::Transaction(TransactionState::from(&subject)), Some(subject.shown)))
            }
            Act::Release(_) => Ok((PlannedState::Doubt(self.doubt_state().await?), None)),
            Act::Drain { resource, instance, .. } => {
                Ok((PlannedState::Participants(self.draining_of(resource, *instance)), None))
            }
        }
    }

    /// Writes the end to the audit, and answers the operator.
    pub(super) async fn told(
        &self,
        begun: &Begun,
        end: End,
        after: String,
        transaction: Option<v1::Transaction>,
    ) -> Result<v1::PerformActResponse, ServiceError> {
        let (kind, result, error) = match end {
            End::Done(summary) => (AuditKind::Done, summary, None),
            End::Refused(refusal) => (AuditKind::Refused, sentence(&refusal), Some(refusal)),
            End::Failed(refusal) => (AuditKind::Failed, sentence(&refusal), Some(refusal)),
        };
        let AuditDraft { who, origin, act, target, .. } = &begun.entry.draft;
        let number = begun.entry.number;
        if error.is_none() {
            tracing::info!(target: "pactum::audit", begun = number, who, origin, act, on = target, result, "an act is done");
        } else {
            tracing::warn!(target: "pactum::audit", begun = number, who, origin, act, on = target, result, "an act was not done");
        }
        let draft = AuditDraft {
            kind,
            begun: Some(number),
            plan: String::new(),
            after,
            result: result.clone(),
            incarnation: self.lifecycle.own().or(begun.entry.draft.incarnation),
            ..begun.entry.draft.clone()
        };
        let written = self.trail.end(begun, draft).await;
        let audit = match written {
            Some(number) => format!("entry {number} of the audit"),
            None => format!(
                "begun as entry {number} of the audit; its end is added as soon as the log can be written"
            ),
        };
        match error {
            None => {
                let summary = if written.is_some() { result } else { format!("{result} ({audit})") };
                Ok(v1::PerformActResponse { summary, audit_number: written.unwrap_or(0), transaction })
            }
            Some(ActionRefusal { code, message }) => {
                Err(ServiceError::Act { code, message: format!("{message} ({audit})") })
            }
        }
    }
}

fn sentence(refusal: &ActionRefusal) -> String {
    format!("{}: {}", refusal.code, refusal.message)
}

/// The JSON for a state that could not be read.
fn not_known(error: &ServiceError) -> String {
    serde_json::json!({ "unknown": error.to_string() }).to_string()
}

/// The refusal when the state is not the planned one.
fn changed(now: &Planned) -> ActionRefusal {
    let message = format!("the state has changed since the plan was made. Now: {}", now.now());
    ActionRefusal::new(ErrorCode::PlanChanged, message)
}

/// Whether two acts have the same target.
fn touches(one: &str, other: &str) -> bool {
    one.split(' ').next() == other.split(' ').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acts_on_one_transaction_touch_each_other_whatever_branch_they_are_on() {
        assert!(touches("0199", "0199 bank-a 00000000000000ab"));
        assert!(touches("doubt", "doubt 0199"));
        assert!(!touches("0199", "019"));
        assert!(!touches("bank-a", "bank-b"));
    }
}

//! Completes acts whose coordinator died in the middle. Another coordinator finds out the current state, and writes it
//! to the audit as the act's end. It does not repeat the act: the operator can plan it again.
//!
//! There is one exception. If a branch was ended by hand, but its heuristic outcome was not stored yet, it is stored
//! now. Otherwise it would be lost.

use pactum_core::id::{Branch, BranchId, InstanceId, ResourceName, TransactionId};
use pactum_core::outcome::HeuristicOutcome;
use pactum_core::vote::Evidence;
use pactum_proto::v1::BranchPresence;
use serde_json::Value;

use super::super::Admin;
use super::gather::{SeenBranch, Subject, Verdict, log_failed};
use super::given::Act;
use super::state::{PlannedState, TransactionState};
use crate::decision_log::{AuditDraft, AuditEntry, AuditKind, DecisionLogError, HeuristicRecord};
use crate::error::ServiceError;
use crate::wire;

/// The target's current state.
struct Now {
    after: String,
    result: String,
}

/// Why the end cannot be written yet. It is tried again later.
#[derive(Debug)]
enum NotYet {
    /// The log did not answer.
    Log(ServiceError),
    /// A database did not say how a branch ended.
    Silent(String),
}

impl Admin {
    /// Completes the acts of dead coordinators that are our share. Those whose result cannot be found out yet are left
    /// for the next call.
    pub(crate) async fn complete_acts(
        &self,
        falls_to_us: impl Fn(u64) -> bool,
    ) -> Result<(), DecisionLogError> {
        for entry in self.log.unended_audits().await? {
            if self.trail.is_under_way(entry.number) || !falls_to_us(entry.number) {
                continue;
            }
            let (number, act, on) = (entry.number, &entry.draft.act, &entry.draft.target);
            match self.find_out(&entry).await {
                Ok(Now { after, result }) => {
                    let draft = AuditDraft {
                        kind: AuditKind::Found,
                        begun: Some(number),
                        plan: String::new(),
                        after,
                        result: result.clone(),
                        incarnation: self.lifecycle.own(),
                        ..entry.draft.clone()
                    };
                    self.trail.found(&draft).await?;
                    tracing::warn!(
                        target: "pactum::audit", begun = number, act, on, result,
                        "found out the result of an act whose coordinator had ended"
                    );
                }
                Err(NotYet::Log(error)) => {
                    tracing::debug!(begun = number, %error, "the result of an act cannot be found out yet");
                }
                Err(NotYet::Silent(why)) => {
                    tracing::debug!(begun = number, why, "the result of an act cannot be found out yet");
                }
            }
        }
        Ok(())
    }

    /// Drops heuristic outcomes that agree with the decision after all (G3).
    pub(crate) async fn clear_agreeing(&self) -> Result<(), DecisionLogError> {
        loop {
            let cleared = self.log.clear_agreeing_heuristics().await?;
            if cleared.is_empty() {
                return Ok(());
            }
            for HeuristicRecord { id, branch, outcome } in cleared {
                tracing::info!(
                    gid = %id.gid, branch = %branch.id, resource = %branch.resource, ?outcome,
                    "a heuristic outcome agrees with the decision and was deleted"
                );
            }
        }
    }

    async fn find_out(&self, begun: &AuditEntry) -> Result<Now, NotYet> {
        let AuditDraft { act, target, before, .. } = &begun.draft;
        let (gid, branch) = Act::read_target(target);
        match act.as_str() {
            "retry" | "resolve" | "forget" | "unblock" | "overrule-commit" | "overrule-rollback" => {
                let at = branch.as_ref().map(|(resource, _)| resource);
                let subject = self.subject_if_known(gid, at).await?;
                let result =
                    match branch.as_ref().and_then(|(at, id)| BranchByHand::read(gid, at, *id, before)) {
                        Some(mut by_hand) if act.starts_with("overrule") => {
                            let known =
                                subject.as_ref().and_then(|known| known.branches.get(&by_hand.branch.id));
                            if let Some(SeenBranch { branch, .. }) = known {
                                by_hand.branch = branch.clone();
                            }
                            self.branch_result(act == "overrule-commit", by_hand).await?
                        }
                        Some(_) | None => result_of(act, subject.as_ref()),
                    };
                // Read again, because an outcome may just have been stored.
                let after = match self.subject_if_known(gid, at).await? {
                    Some(subject) => PlannedState::Transaction(TransactionState::from(&subject)).json(),
                    None => "{}".to_owned(),
                };
                Ok(Now { after, result })
            }
            "release" => {
                let state = self.doubt_state().await.map_err(NotYet::Log)?;
                let result = match target.split(' ').nth(1) {
                    Some(one) if state.doubted.iter().any(|doubted| doubted == one) => "it is still in doubt",
                    Some(_) => "it is not in doubt",
                    None if state.doubted.is_empty() && !state.absent_doubted => "nothing is in doubt",
                    None => "some are still in doubt",
                };
                Ok(Now { after: PlannedState::Doubt(state).json(), result: result.to_owned() })
            }
            "drain" | "resume" => {
                let resource = ResourceName::new(gid).ok();
                let instance = target.split(' ').nth(1).and_then(|word| word.parse::<InstanceId>().ok());
                let state = resource.map_or_default(|resource| self.draining_of(&resource, instance));
                let draining = state.participants.iter().filter(|participant| participant.draining).count();
                let result = format!("{draining} of {} attached here are draining", state.participants.len());
                Ok(Now { after: PlannedState::Participants(state).json(), result })
            }
            "retry-all" | "unblock-all" | "forget-all" | "dismiss" => {
                let result = "it may have been done in part; `pactum problem list` shows what is left";
                Ok(Now { after: "{}".to_owned(), result: result.to_owned() })
            }
            // An act of a newer version. A newer coordinator may still complete it, but it must not wait for ever.
            _ => Ok(Now { after: "{}".to_owned(), result: "this version does not know this act".to_owned() }),
        }
    }

    async fn subject_if_known(
        &self,
        gid: &str,
        at: Option<&ResourceName>,
    ) -> Result<Option<Subject>, NotYet> {
        match self.subject(gid, at).await {
            Ok(subject) => Ok(Some(subject)),
            Err(ServiceError::NoTransaction { .. }) => Ok(None),
            Err(error) => Err(NotYet::Log(error)),
        }
    }

    /// How a branch ended that an operator wanted to end by hand.
    async fn branch_result(&self, commit: bool, by_hand: BranchByHand) -> Result<String, NotYet> {
        let BranchByHand { id, branch, evidence, is_commit_decided } = by_hand;
        let question = wire::question(id, branch.clone(), Some(evidence));
        let mut answers = self.examiner.each(&branch.resource, vec![question]).await;
        let finding = match answers.remove(&(id.gid, branch.id)) {
            Some(Ok(finding)) => finding,
            Some(Err(silent)) => return Err(NotYet::Silent(silent.to_string())),
            None => return Err(NotYet::Silent("no participant answered".to_owned())),
        };
        let (asked_for, word) = match finding.presence() {
            BranchPresence::Prepared => {
                return Ok("the branch is prepared: the request did not reach it".to_owned());
            }
            BranchPresence::Open => return Ok("the branch is open: the request did not reach it".to_owned()),
            BranchPresence::Unknown | BranchPresence::Unspecified => {
                return Ok("its database cannot tell whether the branch was committed".to_owned());
            }
            BranchPresence::Committed => (commit, "committed"),
            BranchPresence::Aborted => (!commit, "aborted"),
        };
        if !asked_for {
            return Ok(format!("the branch is {word}, but not by this act"));
        }
        let failed = |error: DecisionLogError| NotYet::Log(log_failed(&error));
        let kept = self.log.heuristics(&[id.gid]).await.map_err(failed)?;
        let was_unblocked = commit && is_commit_decided;
        if !was_unblocked && !kept.iter().any(|record| record.branch.id == branch.id) {
            let outcome = if commit { HeuristicOutcome::Committed } else { HeuristicOutcome::Aborted };
            let record = HeuristicRecord { id, branch: branch.clone(), outcome };
            record.report();
            self.log.record_heuristics(&[record]).await.map_err(failed)?;
        }
        Ok(format!("the branch is {word}, as requested"))
    }
}

/// A branch that was to be ended by hand, from the audit entry of the act's beginning.
struct BranchByHand {
    id: TransactionId,
    branch: Branch,
    evidence: Evidence,
    is_commit_decided: bool,
}

impl BranchByHand {
    /// Reads the state before the act. `None` for an undecided transaction, which was to be aborted as a whole, and for
    /// a branch that was not prepared.
    fn read(gid: &str, resource: &ResourceName, branch: BranchId, before: &str) -> Option<Self> {
        let before: Value = serde_json::from_str(before).ok()?;
        let text = |of: &Value, key: &str| of.get(key).and_then(Value::as_str).map(str::to_owned);
        if text(&before, "state")? == "undecided" {
            return None;
        }
        let id = TransactionId {
            incarnation: text(&before, "incarnation")?.parse().ok()?,
            gid: gid.parse().ok()?,
        };
        let name = branch.to_string();
        let mut branches = before.get("branches")?.as_array()?.iter();
        let state = branches.find(|state| text(state, "branch").as_ref() == Some(&name))?;
        let execution = text(state, "prepared").filter(|execution| !execution.is_empty())?;
        let evidence = Evidence::new(execution, text(state, "anchor").unwrap_or_default());
        // The instance that enlisted it is no longer known.
        let instance = InstanceId::NIL;
        let branch = Branch { id: branch, resource: resource.clone(), instance, marker: false };
        let is_commit_decided = text(&before, "decision").is_some_and(|decision| decision == "commit");
        Some(Self { id, branch, evidence, is_commit_decided })
    }
}

/// The result of an act on a whole transaction.
fn result_of(act: &str, subject: Option<&Subject>) -> String {
    let Some(subject) = subject else {
        return "it has no record: it was not committed through the log".to_owned();
    };
    match (act, subject.verdict) {
        ("forget", _) if subject.heuristics.is_empty() => "it has no heuristic outcome any more".to_owned(),
        ("forget", _) => "it still has heuristic outcomes".to_owned(),
        (_, Verdict::Committed { finished: true }) => "it is committed, and finished".to_owned(),
        (_, Verdict::Committed { finished: false }) => {
            "it is committed, and its branches are being finished".to_owned()
        }
        (_, Verdict::Aborted) => "it is aborted".to_owned(),
        (_, Verdict::Undecided) => "it is still undecided".to_owned(),
        (_, Verdict::Quarantined(why)) => format!("its decision cannot be known: {why}"),
    }
}

//! Keeps heuristic outcomes that an operator has forgotten from coming back.
//!
//! Several coordinators may drive one commit, and each finds its heuristic outcomes by itself. A slow one finds them after the
//! data was corrected. Only the audit still has them then.
//!
//! The same outcome can also be news, if a restore has undone the correction. A report does not say which it is. So only one that
//! closely follows the operator's act is dropped.

use std::time::{Duration, UNIX_EPOCH};

use pactum_core::id::Gid;
use pactum_core::outcome::HeuristicOutcome;
use pactum_timers::coordinator::HEURISTICS_ECHO;
use serde_json::Value;

use crate::decision_log::{AuditDraft, AuditEntry, AuditKind, AuditPage, DecisionLog, HeuristicRecord};

/// How many of the newest entries of the audit are searched.
const RECENT: u32 = 1000;

/// Drops the outcomes that were just forgotten. If the audit cannot be read, all stay: a second report is better than none.
pub(super) async fn drop_from(records: &mut Vec<HeuristicRecord>, log: &dyn DecisionLog) {
    if !records.is_empty()
        && let Ok(entries) = log.audit(AuditPage::Before(None), RECENT).await
    {
        for entry in entries.iter().filter(|entry| has_just_forgotten(entry)) {
            for record in records.extract_if(.., |record| has_shown(&entry.draft, record)) {
                tracing::warn!(
                    gid = %record.id.gid, branch = %record.branch.id, resource = %record.branch.resource,
                    outcome = heuristic_name(record.outcome), audit = entry.number,
                    "a heuristic outcome is not stored again, since an operator has just forgotten it"
                );
            }
        }
    }
}

/// The log's clock may be ahead of ours.
fn has_just_forgotten(entry: &AuditEntry) -> bool {
    let at = UNIX_EPOCH + Duration::from_micros(entry.at_microseconds.unsigned_abs());
    let distance = at.elapsed().unwrap_or_else(|ahead| ahead.duration());
    entry.draft.kind == AuditKind::Done && entry.draft.act == "forget" && distance < HEURISTICS_ECHO.get()
}

/// Whether the state before this act had the same outcome of the same branch.
fn has_shown(act: &AuditDraft, record: &HeuristicRecord) -> bool {
    if act.target.parse::<Gid>().ok() != Some(record.id.gid) {
        return false;
    }
    let before: Value = serde_json::from_str(&act.before).unwrap_or_default();
    let id = record.branch.id.to_string();
    let mut branches = before["branches"].as_array().into_iter().flatten();
    branches.any(|branch| branch["branch"] == id && branch["heuristic"] == heuristic_name(record.outcome))
}

/// How the audit spells it.
pub(crate) fn heuristic_name(outcome: HeuristicOutcome) -> &'static str {
    match outcome {
        HeuristicOutcome::Committed => "committed",
        HeuristicOutcome::Aborted => "aborted",
        HeuristicOutcome::Mixed => "mixed",
        HeuristicOutcome::Hazard => "hazard",
    }
}
